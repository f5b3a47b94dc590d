package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// Catalogue returns a page of the users and followers that have changed, with the cluster's settings. It needs the
// role backup for all stores.
func (c *Client) Catalogue(ctx context.Context, r api.CatalogueRequest) (*api.CatalogueResponse, error) {
	return callNew[api.CatalogueResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "catalogue", ""), body: r})
}

// RestoreConfig records the deleted stores and the followers of another cluster's backup.
func (c *Client) RestoreConfig(ctx context.Context, r api.ConfigRestoreRequest) (*api.ConfigRestoreResponse, error) {
	return callNew[api.ConfigRestoreResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "restore", ""), body: r, try: adminTry})
}

// ReportBackupJob reports how far a continuous backup is, so that the cluster can raise an alert.
func (c *Client) ReportBackupJob(ctx context.Context, r api.BackupJob) (*api.BackupJobResponse, error) {
	return callNew[api.BackupJobResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "backup_job", ""), body: r})
}
