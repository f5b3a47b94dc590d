package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// PutSchema creates or replaces a schema, and returns once every node that is up checks appends against it. A change
// that can break writers or readers fails with api.ErrSchemaConflict, unless it is forced. While an upgrade is
// unfinished, PutSchema fails with api.ErrFeature.
func (c *Client) PutSchema(ctx context.Context, name string, r api.SchemaPutRequest) (*api.SchemaResponse, error) {
	return callNew[api.SchemaResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "schema_put", name), body: r, try: adminTry})
}

// DeleteSchema removes a schema. Its versions stay in its history.
func (c *Client) DeleteSchema(
	ctx context.Context, name string, r api.SchemaDeleteRequest,
) (*api.SchemaResponse, error) {
	return callNew[api.SchemaResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "schema_delete", name), body: r, try: adminTry})
}

// Schemas lists the schemas of the stores in which the user has a role, returns one, or lists its versions.
func (c *Client) Schemas(ctx context.Context, r api.SchemasRequest) ([]api.SchemaRecord, error) {
	all := []api.SchemaRecord{}
	for {
		res, err := callNew[api.SchemasResponse](ctx, c,
			request{subject: c.subjects.Read(api.ConfigStore, "schemas", ""), body: r})
		if err != nil {
			return nil, err
		}
		if all, r.Version = append(all, res.Schemas...), res.Next; res.Next == nil {
			return all, nil
		}
	}
}
