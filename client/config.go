package client

import (
	"context"
	"iter"
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
)

// ChangeStores creates, changes and drops stores together: all changes are made, or none. It returns once the
// changes have taken effect in the stores. When versions are not as expected, the error matches
// api.ErrCondition and names every mismatch.
func (c *Client) ChangeStores(ctx context.Context, changes ...api.StoreChange) (*api.ConfigTxnResponse, error) {
	return c.ChangeStoresOnce(ctx, api.ConfigTxnRequest{Changes: changes})
}

// ChangeStoresOnce is like ChangeStores, for a caller that may send the same request again, such as after a
// restart. A request with the same RequestID is carried out only once, and returns the first result. An id
// that was used for other changes is refused with api.ErrEventIDConflict.
func (c *Client) ChangeStoresOnce(ctx context.Context, r api.ConfigTxnRequest) (*api.ConfigTxnResponse, error) {
	if r.RequestID == "" {
		r.RequestID = nuid.Next()
	}
	return call[api.ConfigTxnResponse](ctx, c, request{
		subject: c.subjects.Write(api.ConfigStore, "txn", ""), body: r, try: adminTry, first: firstTry,
	})
}

// SubmitStore hands a put of the store's record to a node, which writes it as soon as the configuration has a
// leader. It returns once that node has the request on its disk. Set ExpectedVersion unless the put may
// overwrite changes that others make meanwhile. Submission reports its state.
func (c *Client) SubmitStore(
	ctx context.Context, name string, r api.ConfigSubmitPutRequest,
) (*api.SubmissionResponse, error) {
	if r.RequestID == "" {
		r.RequestID = nuid.Next()
	}
	return call[api.SubmissionResponse](ctx, c, request{subject: c.subjects.Submit("put", name), body: r})
}

// SubmitDeleteStore is like SubmitStore, for the deletion of a store.
func (c *Client) SubmitDeleteStore(
	ctx context.Context, name string, r api.ConfigSubmitDeleteRequest,
) (*api.SubmissionResponse, error) {
	if r.RequestID == "" {
		r.RequestID = nuid.Next()
	}
	return call[api.SubmissionResponse](ctx, c, request{subject: c.subjects.Submit("delete", name), body: r})
}

// Submission reports the state of a submission, or whether a transaction was written.
func (c *Client) Submission(ctx context.Context, id string) (*api.SubmissionResponse, error) {
	return call[api.SubmissionResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "submission", id), body: struct{}{}})
}

// LocalStoreRecord returns the store's record as the connected node knows it. It works without a leader, and
// the record may be stale.
func (c *Client) LocalStoreRecord(ctx context.Context, name string) (*api.StoreRecord, error) {
	res, err := call[api.ConfigGetResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "get", name), body: api.ReadOptions{Consistency: api.Local}})
	if err != nil {
		return nil, err
	}
	return res.StoreRecord, nil
}

// StoreHistory reads a page of the changes of a store's record, even if the store is deleted.
func (c *Client) StoreHistory(
	ctx context.Context, name string, r api.ConfigHistoryRequest,
) (*api.ConfigHistoryResponse, error) {
	return call[api.ConfigHistoryResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "history", name), body: r})
}

// StoreChanges reads a page of the changes of the stores that the user has a role for. A page may
// be empty although End is false: continue after its Next.
func (c *Client) StoreChanges(ctx context.Context, r api.ConfigChangesRequest) (*api.ConfigChangesResponse, error) {
	return call[api.ConfigChangesResponse](ctx, c, request{
		subject: c.subjects.Read(api.ConfigStore, "changes", ""), body: r,
		wait: time.Duration(r.WaitMS) * time.Millisecond,
	})
}

// WatchStores yields, in order, the changes after the position of all stores that the user has a role for,
// and then waits for new ones. It yields no gaps or duplicates, whatever happens to leaders, nodes and
// connections. To resume after a restart, pass the position of the last processed change. A position that the
// cluster has not reached comes from another cluster, and the error matches api.ErrPositionUnknown. The
// sequence ends when ctx is done, or at the first error that a retry cannot fix. In both cases the error is
// yielded last.
func (c *Client) WatchStores(ctx context.Context, after uint64) iter.Seq2[api.ConfigEvent, error] {
	return func(yield func(api.ConfigEvent, error) bool) {
		for wait := 0; ; wait = int(followWait / time.Millisecond) { // no wait at first, to detect a bad position
			// A node has only committed changes, so this read needs no leader.
			page, err := c.StoreChanges(ctx, api.ConfigChangesRequest{
				Consistency: api.Local,
				After:       after, Limit: defaultPageSize, WaitMS: wait,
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

// ReportBackup reports a good backup of the store to the cluster, or sets how often a backup is expected.
func (c *Client) ReportBackup(
	ctx context.Context, store string, r api.BackupReportRequest,
) (*api.BackupStatusResponse, error) {
	return call[api.BackupStatusResponse](ctx, c,
		request{subject: c.subjects.Write(api.ConfigStore, "backup", store), body: r})
}

// BackupStatus returns what has been reported to the cluster about the store's backups.
func (c *Client) BackupStatus(ctx context.Context, store string, o api.ReadOptions) (*api.BackupStatusResponse, error) {
	return call[api.BackupStatusResponse](ctx, c,
		request{subject: c.subjects.Read(api.ConfigStore, "backup", store), body: o})
}
