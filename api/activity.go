package api

// TypeActivity is the type of an ActivityResponse.
const TypeActivity = "io.quorate.v1.activity_response"

// ActivityRequest asks how busy the cluster is.
type ActivityRequest struct {
	Store string `json:"store,omitempty"` // also the last hour of this store
	Nodes bool   `json:"nodes,omitempty"` // also the last hour of each node; takes the role monitor
}

// Activity is what clients have asked in some seconds. Of several nodes it has the sum of the rates
// and the highest of the rest.
type Activity struct {
	At int64 `json:"at,omitempty"` // Unix seconds at which the step began

	// Requests a second.
	Appends float32 `json:"appends,omitempty"`
	Reads   float32 `json:"reads,omitempty"`
	Errors  float32 `json:"errors,omitempty"`

	// Milliseconds within which half of them, and 99 %, were answered.
	AppendP50 float32 `json:"append_p50_ms,omitempty"`
	AppendP99 float32 `json:"append_p99_ms,omitempty"`
	ReadP50   float32 `json:"read_p50_ms,omitempty"`
	ReadP99   float32 `json:"read_p99_ms,omitempty"`

	// DiskBytes is the size of a store's replica, or what is free of a node's data disk.
	DiskBytes int64 `json:"disk_bytes,omitempty"`
}

// StoreActivity is how busy a store is just now.
type StoreActivity struct {
	Store string `json:"store"`
	Activity
}

// NodeActivity is the last hour of a node.
type NodeActivity struct {
	Node  string     `json:"node"`
	Steps []Activity `json:"steps"`
}

// ActivityResponse has only stores for which the asker has a role.
type ActivityResponse struct {
	Reply
	StepSeconds int64           `json:"step_seconds"`
	Busiest     []StoreActivity `json:"busiest"`         // most appends first
	Steps       []Activity      `json:"steps,omitempty"` // of the store that was named
	Nodes       []NodeActivity  `json:"nodes,omitempty"`
	Missing     int             `json:"missing,omitempty"` // nodes that have not answered
}
