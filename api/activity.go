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
	At int64 `json:"at,omitempty"` // the start of the measured interval, in Unix seconds

	Appends float32 `json:"appends,omitempty"` // appends per second
	Reads   float32 `json:"reads,omitempty"`   // reads per second
	Errors  float32 `json:"errors,omitempty"`  // failed requests per second

	AppendP50 float32 `json:"append_p50_ms,omitempty"` // the median response time of appends, in milliseconds
	AppendP99 float32 `json:"append_p99_ms,omitempty"` // the 99th percentile response time of appends, in milliseconds
	ReadP50   float32 `json:"read_p50_ms,omitempty"`   // the median response time of reads, in milliseconds
	ReadP99   float32 `json:"read_p99_ms,omitempty"`   // the 99th percentile response time of reads, in milliseconds

	// DiskBytes is the size of a store's replica, or the free space on a node's data disk.
	DiskBytes int64 `json:"disk_bytes,omitempty"`
}

// StoreActivity is the current activity of a store.
type StoreActivity struct {
	Store string `json:"store"` // the store's name
	Activity
}

// NodeActivity is the activity of a node over the last hour.
type NodeActivity struct {
	Node  string     `json:"node"`  // the node's name
	Steps []Activity `json:"steps"` // its activity in each interval of the last hour
}

// ActivityResponse is the reply to an ActivityRequest. It lists only stores for which the user has a role.
type ActivityResponse struct {
	Reply
	StepSeconds int64           `json:"step_seconds"`      // the length of a step, in seconds
	Busiest     []StoreActivity `json:"busiest"`           // the busiest stores, most appends first
	Steps       []Activity      `json:"steps,omitempty"`   // the last hour of the store named in the request
	Nodes       []NodeActivity  `json:"nodes,omitempty"`   // the last hour of each node, if requested
	Missing     int             `json:"missing,omitempty"` // the number of nodes that have not answered
}
