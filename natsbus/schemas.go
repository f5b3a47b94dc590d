package natsbus

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
)

const schemasFeature = "a schema"

// schemaOrder is a change of a schema, as one node forwards it to another.
type schemaOrder[Q api.WriteRequest] struct {
	Request Q                    `json:"request"`
	By      configsvc.SchemaUser `json:"by"`
}

// decodeSchemaOrder returns a write that the config store's leader carries out with do. complete checks the request,
// and returns its expected version.
func decodeSchemaOrder[Q api.WriteRequest](
	co *configurator, r *request, complete func(*Q) (**int64, *api.Error),
	do func(*configsvc.Schemas, context.Context, string, configsvc.SchemaUser, Q) (
		*api.SchemaResponse, uint64, *api.Error),
) (*write, *api.Error) {
	var o schemaOrder[Q]
	var err *api.Error
	if r.forwarded {
		err = api.Unmarshal(r.msg.Data, &o)
	} else {
		o.By, err = configsvc.SchemaUserOf(r.asker.Name, r.asker.Grants), api.Unmarshal(r.msg.Data, &o.Request)
	}
	expected, refused := complete(&o.Request)
	if err = cmp.Or(err, refused); err == nil {
		*expected, err = form.ExpectedVersion(r.msg, *expected)
	}
	be, name := co.backend.Load(), r.subject.Name
	w := co.slowWrite(nil, func(ctx context.Context) (any, *api.Error) {
		res, position, err := do(be.Config.Schemas, ctx, name, o.By, o.Request)
		if err != nil || res.Planned {
			return res, err
		}
		done := co.carriedOut(ctx, co.otherVoters(), position)
		if missing := slices.DeleteFunc(slices.Clone(be.Directory.Voters()), func(id string) bool {
			return slices.Contains(done, id) || be.Directory.IsLost(id)
		}); len(missing) > 0 {
			res.Warn("the change has not reached " + strings.Join(names(missing), ", ") +
				"; a node that runs, but is cut off or far behind, checks appends as it did until it has caught up")
		}
		return res, nil
	})
	w.Payload = func() ([]byte, error) { return api.Marshal(o) }
	return w.of(o.Request), cmp.Or(api.CheckSchemaName(name), err, be.Directory.CheckUpgraded(schemasFeature))
}

func (co *configurator) schemaPutWrite(r *request) (*write, *api.Error) {
	return decodeSchemaOrder(co, r, func(q *api.SchemaPutRequest) (**int64, *api.Error) {
		return &q.ExpectedVersion, q.Check()
	}, (*configsvc.Schemas).Put)
}

func (co *configurator) schemaDeleteWrite(r *request) (*write, *api.Error) {
	return decodeSchemaOrder(co, r, func(q *api.SchemaDeleteRequest) (**int64, *api.Error) {
		return &q.ExpectedVersion, nil
	}, (*configsvc.Schemas).Delete)
}

func (rs *reads) readSchemas(r *request) {
	configRead(nameless(func(
		s *configsvc.Service, ctx context.Context, q api.SchemasRequest,
	) (*api.SchemasResponse, *api.Error) {
		if err := cmp.Or(r.checkNoName(), q.Check()); err != nil {
			return nil, err
		}
		return s.Schemas.Read(ctx, configsvc.SchemaUserOf(r.asker.Name, r.asker.Grants), q)
	}), nil).read(rs, r)
}

// mayLead reports whether this node leads the route's store, or may be about to.
func mayLead(to *route.Route) bool {
	s, open := to.Replica().(*stores.Store)
	return !open || s.Leadership().Role == raftnode.Serving || !route.Known(s.Leadership())
}

// LacksSchemas reports whether this node has been away, and another has a change of a schema that it has not.
func (b *Bus) LacksSchemas() bool {
	be := b.node.backend.Load()
	return be != nil && b.node.absence.mayHaveMissed() && be.Config.Schemas.Position() < be.Directory.SchemasElsewhere()
}
