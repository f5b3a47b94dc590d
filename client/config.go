package client

import (
	"context"
	"iter"
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
)

// ChangeStores creates, changes and drops stores together: all changes are made, or none. It returns
// once the stores have followed. When versions are not as expected, the error matches
// api.ErrCondition and names all of them.
func (c *Client) ChangeStores(ctx context.Context, changes ...api.StoreChange) (*api.ConfigTxnResponse, error) {
	return c.ChangeStoresOnce(ctx, api.ConfigTxnRequest{Changes: changes})
}

// ChangeStoresOnce is ChangeStores for who may send the same request again, after a restart for
// instance: with the same RequestID it is carried out once, and answers the first result. An id that
// was used for other changes is refused with api.ErrEventIDConflict.
func (c *Client) ChangeStoresOnce(ctx context.Context, r api.ConfigTxnRequest) (*api.ConfigTxnResponse, error) {
	if r.RequestID == "" {
		r.RequestID = nuid.Next()
	}
	return call[api.ConfigTxnResponse](ctx, c, request{
		subject: c.subjects.Write(api.ConfigStore, "txn", ""), body: r, try: adminTry, first: firstTry,
	})
}

// SubmitStore leaves a put of the store's record with a node, which writes it as soon as the
// configuration has a leader. It returns once that node has it on its disk. Give it an
// ExpectedVersion unless it may replace what others change meanwhile. Submission tells how far it
// is.
func (c *Client) SubmitStore(ctx context.Context, name string, r api.ConfigSubmitPutRequest) (*api.SubmissionResponse, error) {
	if r.RequestID == "" {
		r.RequestID = nuid.Next()
	}
	return call[api.SubmissionResponse](ctx, c, request{subject: c.subjects.Submit("put", name), body: r})
}

// SubmitDeleteStore does the same with the deletion of a store.
func (c *Client) SubmitDeleteStore(ctx context.Context, name string, r api.ConfigSubmitDeleteRequest) (*api.SubmissionResponse, error) {
	if r.RequestID == "" {
		r.RequestID = nuid.Next()
	}
	return call[api.SubmissionResponse](ctx, c, request{subject: c.subjects.Submit("delete", name), body: r})
}

// Submission says how far a submission is, or whether a transaction is written.
func (c *Client) Submission(ctx context.Context, id string) (*api.SubmissionResponse, error) {
	return call[api.SubmissionResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "submission", id), body: struct{}{}})
}

// LocalStoreRecord returns what the node that the client is connected to knows of the store's record.
// It works without a leader, and may be behind.
func (c *Client) LocalStoreRecord(ctx context.Context, name string) (*api.StoreRecord, error) {
	res, err := call[api.ConfigGetResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "get", name), body: api.ReadOptions{Consistency: api.Local}})
	if err != nil {
		return nil, err
	}
	return res.StoreRecord, nil
}

// StoreHistory reads a page of the changes of a store's record, also of one that is deleted.
func (c *Client) StoreHistory(ctx context.Context, name string, r api.ConfigHistoryRequest) (*api.ConfigHistoryResponse, error) {
	return call[api.ConfigHistoryResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "history", name), body: r})
}

// StoreChanges reads a page of the changes of the stores that the user has a role for. A page may
// be empty although End is false: continue after its Next.
func (c *Client) StoreChanges(ctx context.Context, r api.ConfigChangesRequest) (*api.ConfigChangesResponse, error) {
	return call[api.ConfigChangesResponse](ctx, c, request{
		subject: c.subjects.Read(api.ConfigStore, "changes", ""), body: r, wait: time.Duration(r.WaitMS) * time.Millisecond,
	})
}

// WatchStores yields the changes after the position of all stores that the user has a role for, in
// their order, and goes on with those that come: without a gap or a double, whatever happens to leaders, nodes and
// connections meanwhile. To go on after a restart, begin behind the position of the last change that
// was processed; one that the cluster has not got to matches api.ErrPositionUnknown, and the cluster
// is another one. It ends when ctx is done, or with the first error that trying again does not help;
// either is yielded last.
func (c *Client) WatchStores(ctx context.Context, after uint64) iter.Seq2[api.ConfigEvent, error] {
	return func(yield func(api.ConfigEvent, error) bool) {
		for wait := 0; ; wait = int(followWait / time.Millisecond) { // a position that there is not is told at once
			page, err := c.StoreChanges(ctx, api.ConfigChangesRequest{ // what a node has is committed, so it needs no leader
				ReadOptions: api.ReadOptions{Consistency: api.Local}, After: after, Limit: defaultPageSize, WaitMS: wait,
			})
			if err != nil {
				yield(api.ConfigEvent{}, err)
				return
			}
			for _, change := range page.Changes {
				if !yield(change, nil) {
					return
				}
			}
			after = page.Next
		}
	}
}

// ReportBackup tells the cluster of a good backup of the store, or how often one is expected.
func (c *Client) ReportBackup(ctx context.Context, store string, r api.BackupReportRequest) (*api.BackupStatusResponse, error) {
	return call[api.BackupStatusResponse](ctx, c, request{subject: c.subjects.Write(api.ConfigStore, "backup", store), body: r})
}

// BackupStatus returns what the cluster was told of the store's backups.
func (c *Client) BackupStatus(ctx context.Context, store string, o api.ReadOptions) (*api.BackupStatusResponse, error) {
	return call[api.BackupStatusResponse](ctx, c, request{subject: c.subjects.Read(api.ConfigStore, "backup", store), body: o})
}
