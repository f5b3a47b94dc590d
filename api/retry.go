package api

// Retry says whether a write may be sent again when the outcome of a try is unknown. The client and the node
// that forwards a write both follow it.
type Retry int

const (
	// RetryNever means that a second try could remove what was written after the first, or be refused because
	// of the first. The caller gets ErrOutcomeUnknown and must check the outcome.
	RetryNever Retry = iota
	// RetryGuarded means that a second try does no harm, but its refusal does not prove that the
	// first had no effect.
	RetryGuarded
	// RetrySafe means that a second try does no harm, and its reply applies to both tries.
	RetrySafe
)

// WriteRequest is the body of a write. The Retry methods of all such types are in this file.
type WriteRequest interface{ Retry() Retry }

func safeIf(safe bool) Retry {
	if safe {
		return RetrySafe
	}
	return RetryNever
}

// Retry is safe: events get their ids before the first try.
func (AppendRequest) Retry() Retry { return RetrySafe }

// Retry depends on whether the request can match a stream that an append has recreated. ExpectAny and
// ExpectExists can, and an exact version cannot. A stream is never recreated after a hard delete, and a
// request id identifies the first try.
func (r DeleteStreamRequest) Retry() Retry {
	if r.RequestID != "" {
		return RetrySafe
	}
	if !r.Hard && r.ExpectedVersion != nil && *r.ExpectedVersion >= 0 {
		return RetryGuarded
	}
	return safeIf(r.Hard)
}

// Retry is safe: Before is a fixed version.
func (TruncateStreamRequest) Retry() Retry { return RetrySafe }

// Retry needs a request id, or it could bring back a limit that was lifted, which removes events.
// ExpectedVersion does not help, because metadata does not change the stream's version.
func (r StreamMetadataRequest) Retry() Retry { return safeIf(r.RequestID != "") }

// Retry is safe: an erased stream cannot be written again.
func (EraseRequest) Retry() Retry { return RetrySafe }

// Retry is safe: an acknowledgement only moves forward.
func (ErasedAckRequest) Retry() Retry { return RetrySafe }

// Retry returns RetryGuarded: the first try may have filled the store, so that the second is refused.
func (SnapshotPutRequest) Retry() Retry { return RetryGuarded }

// Retry is safe if the request names versions or has an id, so that newer snapshots stay.
func (r SnapshotDeleteRequest) Retry() Retry {
	return safeIf(r.Version != nil || r.UpTo != nil || r.RequestID != "")
}

// Retry is safe: a step that is done changes nothing.
func (RestoreRequest) Retry() Retry { return RetrySafe }

// Retry is safe: the view's next report replaces this one.
func (ViewRequest) Retry() Retry { return RetrySafe }

// Retry is safe: a subscription that exists is left as it is.
func (SubscriptionConfig) Retry() Retry { return RetrySafe }

// Retry is safe: the request sets absolute values, and the subscription keeps its position.
func (SubscriptionUpdateRequest) Retry() Retry { return RetrySafe }

// Retry is safe: if a reply is lost, its events are delivered again.
func (SubscriptionFetchRequest) Retry() Retry { return RetrySafe }

// Retry is safe: an event that is done stays done.
func (SubscriptionAckRequest) Retry() Retry { return RetrySafe }

// Retry is safe if the request names the attempts, so that it cannot affect a later delivery.
func (r SubscriptionNackRequest) Retry() Retry { return safeIf(r.Repeatable()) }

// Retry is safe: a delivery that is done stays done.
func (AckRequest) Retry() Retry { return RetrySafe }

// Retry is safe: each delivery has a receipt of its own.
func (NackRequest) Retry() Retry { return RetrySafe }

// Retry is safe: the follower's next report replaces this one.
func (FollowerReport) Retry() Retry { return RetrySafe }

// Retry is never allowed: it could delete a follower that has registered since.
func (FollowerDeleteRequest) Retry() Retry { return RetryNever }

// Retry is safe if the request names positions or has an id, so that events parked later stay parked.
func (r SubscriptionReplayRequest) Retry() Retry {
	return safeIf(len(r.Positions) > 0 || r.RequestID != "")
}

// Retry is safe if the request names positions or has an id, so that events parked later stay parked.
func (r SubscriptionDropRequest) Retry() Retry { return safeIf(!r.All || r.RequestID != "") }

// Retry needs a request id, or it could delete a subscription that was created since.
func (r SubscriptionDeleteRequest) Retry() Retry { return safeIf(r.RequestID != "") }

// Retry is safe unless a version is expected, which the first try changes. A request id makes it safe too.
func (r ConfigPutRequest) Retry() Retry { return safeIf(r.ExpectedVersion == nil || r.RequestID != "") }

// Retry needs a request id, or it could delete a store that was created since.
func (r ConfigDeleteRequest) Retry() Retry { return safeIf(r.RequestID != "") }

// Retry is safe if the request cannot affect a store that was created after the first try. It is RetryGuarded
// if the request expects a version, because the first try changes the version.
func (r StoreEraseRequest) Retry() Retry {
	bounded := r.Incarnation > 0 || r.Deleted
	if bounded && r.ExpectedVersion != nil {
		return RetryGuarded
	}
	return safeIf(bounded || r.RequestID != "")
}

// Retry is safe: an acknowledgement only moves forward.
func (StoreErasedAckRequest) Retry() Retry { return RetrySafe }

// Retry is safe if the transaction has an id, by which the first try is found.
func (r ConfigTxnRequest) Retry() Retry { return safeIf(r.RequestID != "") }

// Retry is safe if the submission has an id, by which the first try is found.
func (r ConfigSubmitPutRequest) Retry() Retry { return safeIf(r.RequestID != "") }

// Retry is safe if the submission has an id, by which the first try is found.
func (r ConfigSubmitDeleteRequest) Retry() Retry { return safeIf(r.RequestID != "") }

// Retry is safe: the cluster ignores the report of a backup if it knows a newer one.
func (BackupReportRequest) Retry() Retry { return RetrySafe }

// Retry is safe: the job's next report replaces this one.
func (BackupJob) Retry() Retry { return RetrySafe }

// Retry is safe: a record that exists stays.
func (ConfigRestoreRequest) Retry() Retry { return RetrySafe }

// Retry is safe unless a version is expected, which the first try changes.
func (r SchemaPutRequest) Retry() Retry { return safeIf(r.ExpectedVersion == nil || r.Plan) }

// Retry is never allowed: it could delete a schema that was created since.
func (SchemaDeleteRequest) Retry() Retry { return RetryNever }

// Retry is safe unless a version is expected, which the first try changes.
func (r UserPutRequest) Retry() Retry { return safeIf(r.ExpectedVersion == nil) }

// Retry is never allowed: it could delete a user that was created since.
func (UserDeleteRequest) Retry() Retry { return RetryNever }

// Retry is safe: the request sets absolute values.
func (AuthRequest) Retry() Retry { return RetrySafe }

// Retry is safe if the request names the new leader. Otherwise each try moves the leadership.
func (r TransferRequest) Retry() Retry { return safeIf(r.To != "") }

// Retry returns RetryGuarded: after the first try, the node's state may not allow the change.
func (MemberRequest) Retry() Retry { return RetryGuarded }

// Retry returns RetryGuarded, as for every change of the cluster.
func (ClusterSetRequest) Retry() Retry { return RetryGuarded }

// Retry returns RetryGuarded, as for every change of the cluster.
func (BalanceRequest) Retry() Retry { return RetryGuarded }

// Retry is safe: an upgrade that is finished stays finished.
func (FinishUpgradeRequest) Retry() Retry { return RetrySafe }
