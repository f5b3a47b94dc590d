package api

import (
	"errors"
	"fmt"
)

// Headers of a reply that reports an error, as the NATS micro protocol (ADR-32) defines them. The
// text in HeaderError begins with the error's name, so that a person at the nats CLI sees it.
const (
	HeaderError     = "Nats-Service-Error"
	HeaderErrorCode = "Nats-Service-Error-Code"
)

// Error is the error in the reply to a failed request.
//
// In Go, errors match by ErrCode, so errors.Is(err, api.ErrNoLeader) is true for every no_leader error, whatever its
// description.
type Error struct {
	// Code is the status, as in HTTP. After 429 or 503, send the request again later. After 504, the outcome of a write
	// is unknown.
	Code        int    `json:"code"`
	ErrCode     int    `json:"err_code"`    // the error's stable number, which is never reused
	Name        string `json:"name"`        // the error's stable name, such as "no_leader"
	Description string `json:"description"` // a sentence for people: what happened and what to do

	// ActualVersion is the stream's last version when a version expectation failed; -1 means that
	// the stream does not exist.
	ActualVersion *int64 `json:"actual_version,omitempty"`
	// Incarnation is that of the store in which a read has not found a stream.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Forever is true if the stream that was not found is erased or hard-deleted, and so cannot come back.
	Forever bool `json:"forever,omitempty"`
	// Leader is the node that leads the store, if the answering node is not the leader and knows which node is.
	Leader string `json:"leader,omitempty"`
	// RetryAfterMS is how many milliseconds to wait before a retry, if the node knows.
	RetryAfterMS int64 `json:"retry_after_ms,omitempty"`
	// Failed is every condition of an append or a transaction that did not hold, in the order of the request.
	Failed []FailedCondition `json:"failed,omitempty"`
	// Violation is the first event of an append that does not fit its store's schema.
	Violation *SchemaViolation `json:"violation,omitempty"`
}

// FailedCondition is a condition that did not hold when the append was to be written.
type FailedCondition struct {
	// Index is the place in the request's Conditions, or in a transaction's Changes, from 0. The value -1 stands for
	// the append's ExpectedVersion.
	Index           int    `json:"index"`
	Stream          string `json:"stream,omitempty"`           // the condition's stream, or the store in a transaction
	ExpectedVersion *int64 `json:"expected_version,omitempty"` // for a stream: the version that was expected
	// ActualVersion is, for a stream, its last version; -1 means that it does not exist.
	ActualVersion *int64  `json:"actual_version,omitempty"`
	Position      uint64  `json:"position,omitempty"` // for a query: the position of the last matching event
	After         *uint64 `json:"after,omitempty"`    // for a query: the position given in the condition
}

// Error returns "name: description".
func (e *Error) Error() string { return e.Name + ": " + e.Description }

// Is reports whether target is an *Error with the same ErrCode.
func (e *Error) Is(target error) bool {
	var t *Error
	return e != nil && errors.As(target, &t) && t.ErrCode == e.ErrCode
}

// With returns a copy of e with the formatted text as its description.
func (e *Error) With(format string, args ...any) *Error {
	c := *e
	c.Description = fmt.Sprintf(format, args...)
	return &c
}

// Retryable reports whether sending the same request again may succeed. After ErrOutcomeUnknown a
// retry is safe only with the same event ids.
func (e *Error) Retryable() bool { return e.Code == 503 || e.Code == 504 || e.Code == 429 }

// The error table. subjects.md lists the same errors, and a test checks that the two agree.
var (
	ErrBadRequest = def(400, 20400, "bad_request", "the request is not valid; the description says which field and why")
	ErrBadSubject = def(400, 20401, "bad_subject", "the subject is not valid; see subjects.md")
	ErrBadName    = def(400, 20402, "bad_name",
		"a name contains characters that are not allowed, is empty, reserved or too long")
	ErrUnknownVerb  = def(404, 20403, "unknown_verb", "no such verb; the description lists the valid ones")
	ErrUnauthorized = def(401, 20461, "unauthorized", "over HTTP: the token is missing, wrong or expired")
	ErrMethod       = def(405, 20462, "method_not_allowed", "over HTTP: use POST, or GET for a read")
	ErrSlowRequest  = def(408, 20463, "request_timeout",
		"over HTTP: the body did not arrive in time; nothing was written")
	ErrPrecondition = def(412, 20464, "precondition_failed",
		"over HTTP: If-Match or If-None-Match does not hold; actual_version says where the stream is")
	ErrForbidden = def(403, 20460, "forbidden", "the user may not do that; "+
		"the description says who asked for what; a cluster admin grants roles: quorate auth grant")
	ErrStoreNotFound = def(404, 20404, "store_not_found",
		"no such store; create it with es.config.write.put.<store>")
	ErrStreamNotFound   = def(404, 20405, "stream_not_found", "the stream has no events, or is deleted")
	ErrConfigNotFound   = def(404, 20406, "config_not_found", "no configuration record of that name")
	ErrSnapshotNotFound = def(404, 20407, "snapshot_not_found", "the stream has no such snapshot")
	ErrWrongVersion     = def(409, 20409, "wrong_expected_version",
		"the stream is not at the expected version; actual_version says where it is")
	ErrEventIDConflict = def(409, 20410, "event_id_conflict",
		"an event id was used before for something else; give new events new ids")
	ErrCondition = def(409, 20411, "condition_failed",
		"conditions of the append do not hold; failed says which, and where the streams or the matching events are")
	ErrPositionUnknown = def(409, 20412, "position_unknown", "the position or version is not one of this store, "+
		"which was recreated or restored since it was saved; read it from the beginning")
	ErrTooLarge   = def(413, 20413, "payload_too_large", "the request or one of its events exceeds a limit; split it")
	ErrOverloaded = def(429, 20429, "overloaded", "too many requests are waiting at this node; slow down and retry")
	ErrDiskBehind = def(503, 20430, "disk_behind",
		"the store's leader has applied more than its disk has written; nothing was written; slow down and retry")
	ErrRateLimited = def(429, 20431, "rate_limited",
		"the store's limit of appends per second is reached; nothing was written; retry after retry_after_ms")
	ErrStoreFull = def(507, 20432, "store_full", "the store has reached a limit of its record, "+
		"or the data disks that it needs are short; nothing was written; raise the limit or free space")
	ErrRestoring = def(409, 20433, "store_restoring",
		"a backup is being restored into the store; nothing else is done meanwhile")
	ErrStoreNotEmpty  = def(409, 20434, "store_not_empty", "a backup can be restored only into an empty store")
	ErrRestoreRefused = def(409, 20435, "restore_refused",
		"a step of a restore does not match the store's state; the description says why")
	ErrBackupSetGone = def(404, 20436, "backup_set_gone",
		"the node does not keep this set of keys any more; start over")
	ErrSubscriptionNotFound = def(404, 20440, "subscription_not_found",
		"the store has no subscription of that name; create it with es.<store>.write.subscription.create.<name>")
	ErrSubscriptionExists = def(409, 20441, "subscription_exists", "there is a subscription of that name with "+
		"another config; choose another name, or change it with subscription.update")
	ErrSchemaViolation = def(400, 20470, "schema_violation",
		"an event does not fit the store's schema; violation has the event, the path and the rule; nothing was written")
	ErrSchemaConflict = def(409, 20471, "schema_conflict",
		"a change of a schema can break writers or readers and needs force, or its stores have another schema")
	ErrSubmissionNotFound = def(404, 20450, "submission_not_found",
		"no node knows a submission or transaction of that id")
	ErrInternal       = def(500, 20500, "internal", "the node failed to carry out the request; its log says why")
	ErrReplicaDamaged = def(503, 20501, "replica_damaged",
		"this node's replica of the store is damaged, set aside or cannot be opened; ask again to reach another node")
	ErrNoLeader  = def(503, 20503, "no_leader", "no node leads the store now; nothing was written; retry shortly")
	ErrNotLeader = def(503, 20504, "not_leader",
		"this node does not lead the store; leader says who does; nothing was written")
	ErrShuttingDown = def(503, 20505, "shutting_down",
		"the node is stopping; nothing was written; retry to reach another node")
	ErrNotReady = def(503, 20506, "not_ready",
		"the node is starting, or cannot serve this now; the description says why; nothing was written; retry shortly")
	ErrOutcomeUnknown = def(504, 20507, "outcome_unknown",
		"the write may or may not take effect; retry with the same event ids to find out")
	ErrTimeout       = def(504, 20508, "timeout", "no answer in time; a read changes nothing and may be repeated")
	ErrPositionAhead = def(503, 20509, "position_not_reached",
		"this node has not applied min_position yet; retry shortly")
	ErrTransferFailed = def(503, 20510, "transfer_failed", "leadership was not moved; the description says why")
	ErrUnknownNode    = def(404, 20511, "node_not_found", "no such member of the cluster")
	ErrUnknownFormat  = def(500, 20513, "unknown_entry", "a replicated entry needs a newer version of this program")
	ErrReservedName   = def(400, 20514, "reserved_name", "the store name is reserved for the cluster itself")
	ErrStreamDeleted  = def(410, 20516, "stream_deleted",
		"the stream was deleted forever by a hard delete; nothing can be written to it; use another name")
	ErrFeature = def(503, 20515, "feature_unavailable", "the request needs a feature that is off until "+
		"the upgrade is finished; nothing was written; run quorate cluster upgrade finish")
)

var table []*Error

func def(code, errCode int, name, description string) *Error {
	e := &Error{Code: code, ErrCode: errCode, Name: name, Description: description}
	table = append(table, e)
	return e
}

// Errors returns the whole error table, in the order of declaration.
func Errors() []*Error { return append([]*Error(nil), table...) }

// AsError returns err as an *Error, wrapping anything else as ErrInternal with err's text.
func AsError(err error) *Error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return ErrInternal.With("%v", err)
}
