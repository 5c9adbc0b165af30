// The time for which a write may be sent again under its idempotency key.

package quorate

import (
	"math"
	"strings"
	"time"
)

const (
	automaticKeyPrefix = "~auto:"
	automaticKeyTTL    = 10 * time.Minute
	// chosenKeyTTL is the default of a contract's idempotency_ttl_s.
	chosenKeyTTL = 24 * time.Hour
)

// keyLife counts from the first attempt that a node may have applied. Its zero value never ends.
type keyLife struct {
	began time.Time
	ttl   time.Duration
}

// keyLifeSince returns the life of the request's key, if an attempt that began at this time was applied.
func (r *request) keyLifeSince(began time.Time) keyLife {
	ttl := chosenKeyTTL
	if known, ok := r.client.keyTTLs.Load(r.keyspace); ok {
		ttl = known.(time.Duration)
	}
	if strings.HasPrefix(string(r.key), automaticKeyPrefix) {
		ttl = min(ttl, automaticKeyTTL)
	}
	// A tenth is a margin for the network, and for the rate of the leader's clock.
	return keyLife{began, ttl - ttl/10}
}

// keyLeft returns the time for which the cluster certainly remembers the request's key.
func (r *request) keyLeft() time.Duration {
	if r.keyLife.began.IsZero() {
		return math.MaxInt64
	}
	return r.keyLife.ttl - r.keyAge()
}

// keyAge returns the time since the key's life began. The monotonic clock stops while the machine is suspended, and the
// wall clock can be set back, so both count.
func (r *request) keyAge() time.Duration {
	return max(time.Since(r.keyLife.began), r.client.wallClock().Sub(r.keyLife.began.Round(0)))
}

func keyExpired() *Error {
	return &Error{
		Code: ErrDeadlineExceeded, Applied: Unknown, NextStep: "read the data that the call changes, and decide again",
		Detail: "the cluster may have forgotten the write's idempotency key, so the write is not sent again",
	}
}
