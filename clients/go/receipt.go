// Receipts: the guarantees that a response met.

package quorate

const linearizable = "linearizable"

// Receipt states the guarantees of one response.
type Receipt struct {
	Keyspace string `json:"keyspace"`
	// Requested and Delivered are "linearizable", "causal", "bounded", "eventual" or "provisional".
	Requested string `json:"requested"`
	Delivered string `json:"delivered"`
	// Session is a token. A causal read with it shows this response's state, or a newer state.
	Session string `json:"session"`
	HLC     string `json:"hlc"`
	// Degraded is set if the node serves without a majority.
	Degraded *Degraded `json:"degraded"`
	// Revision is nil if the response has no single revision, as with several shards.
	Revision *int64 `json:"revision"`
	// StalenessMs is the maximum age of the data, or nil if no bound is known.
	StalenessMs *int64 `json:"staleness_ms"`
	Acks        Acks   `json:"acks"`
	ServedBy    int    `json:"served_by"`
	Role        string `json:"role"`
	Term        uint64 `json:"term"`
	// Attempts counts the attempts inside the cluster, not those of this client.
	Attempts int `json:"attempts"`
	// Deduplicated means that an earlier request with the same idempotency key had the effect.
	Deduplicated bool             `json:"deduplicated"`
	Pending      int              `json:"pending,omitempty"`
	ReadLease    *ReadLease       `json:"read_lease,omitempty"`
	Hint         string           `json:"hint,omitempty"`
	Siblings     int              `json:"siblings,omitempty"`
	Shards       int              `json:"shards,omitempty"`
	ShardNumbers []int            `json:"shard_numbers,omitempty"`
	PhasesUs     map[string]int64 `json:"phases_us,omitempty"`
}

// Acks counts the replicas behind a response.
type Acks struct {
	Required int `json:"required"`
	Got      int `json:"got"`
	Durable  int `json:"durable"`
	Of       int `json:"of"`
}

// Degraded says why, and since when, a node serves without a majority.
type Degraded struct {
	Reason  string `json:"reason"`
	SinceMs int64  `json:"since_ms"`
}

// ReadLease describes the leader's lease on which a strong read relied.
type ReadLease struct {
	LeftMs               int64 `json:"left_ms"`
	ClockDriftPercentMax int   `json:"clock_drift_percent_max"`
}
