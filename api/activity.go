package api

// TypeActivity is the type of an ActivityResponse.
const TypeActivity = "io.quorate.v1.activity_response"

// ActivityRequest asks how busy the cluster is.
type ActivityRequest struct {
	Store string `json:"store,omitempty"` // also return the last hour of this store
	Nodes bool   `json:"nodes,omitempty"` // also return the last hour of each node; needs the monitor role
}

// Activity is the load from clients over a few seconds. For several nodes, it has the sum of the rates and
// the maximum of the other fields.
type Activity struct {
	At int64 `json:"at,omitempty"` // start of the measured interval, in Unix seconds

	// Requests per second.
	Appends float32 `json:"appends,omitempty"`
	Reads   float32 `json:"reads,omitempty"`
	Errors  float32 `json:"errors,omitempty"`

	// Median and 99th percentile of the response time, in milliseconds.
	AppendP50 float32 `json:"append_p50_ms,omitempty"`
	AppendP99 float32 `json:"append_p99_ms,omitempty"`
	ReadP50   float32 `json:"read_p50_ms,omitempty"`
	ReadP99   float32 `json:"read_p99_ms,omitempty"`

	// DiskBytes is the size of a store's replica, or the free space on a node's data disk.
	DiskBytes int64 `json:"disk_bytes,omitempty"`
}

// StoreActivity is the current activity of a store.
type StoreActivity struct {
	Store string `json:"store"`
	Activity
}

// NodeActivity is the activity of a node over the last hour.
type NodeActivity struct {
	Node  string     `json:"node"`
	Steps []Activity `json:"steps"`
}

// ActivityResponse is the reply to an ActivityRequest. It lists only stores for which the user has a role.
type ActivityResponse struct {
	Reply
	StepSeconds int64           `json:"step_seconds"`
	Busiest     []StoreActivity `json:"busiest"`         // most appends first
	Steps       []Activity      `json:"steps,omitempty"` // the last hour of the store named in the request
	Nodes       []NodeActivity  `json:"nodes,omitempty"`
	Missing     int             `json:"missing,omitempty"` // nodes that have not answered
}
