// The options of calls. Each call's signature admits only the options that the call honours.

package quorate

import (
	"fmt"
	"reflect"
	"time"
)

type option interface{ apply(*request) }

// GetOption is a [Level] or an [AtRevision].
type GetOption interface {
	option
	forGet()
}

// PutOption is a [KeyOption] or an [Expiry].
type PutOption interface {
	option
	forPut()
}

// KeyOption is a [WriteOption] or an [IfRevision].
type KeyOption interface {
	PutOption
	forKey()
}

// WriteOption is an [IdempotencyKey] or an [Ack].
type WriteOption interface {
	KeyOption
	forWrite()
}

// Expiry is a [TTL], a [LeaseID] or [KeepTTL].
type Expiry interface {
	PutOption
	addTo(put object)
}

// Level is the freshness of a read. The keyspace's contract has the default.
type Level string

// The levels of reads, besides [Bounded].
const (
	Strong   Level = "strong"
	Causal   Level = "causal"
	Eventual Level = "eventual"
)

// Bounded returns the level of data that is at most this old.
func Bounded(age time.Duration) Level { return Level(fmt.Sprintf("bounded(%dms)", age.Milliseconds())) }

func (l Level) apply(r *request) { r.optional("read", string(l)) }
func (Level) forGet()            {}

// AtRevision reads the past.
type AtRevision int64

func (n AtRevision) apply(r *request) { r.param("revision", n) }
func (AtRevision) forGet()            {}

// IfRevision fails a write with [ErrConflict] unless the key has this ModRevision. A missing key has 0.
type IfRevision int64

func (n IfRevision) apply(r *request) {
	if n == 0 {
		r.header.Set("If-None-Match", "*")
	} else {
		r.header.Set("If-Match", fmt.Sprintf(`"%d"`, n))
	}
}
func (IfRevision) forPut() {}
func (IfRevision) forKey() {}

// IdempotencyKey replaces the client's automatic key, so that another call or process can repeat the write.
type IdempotencyKey string

func (k IdempotencyKey) apply(r *request) {
	r.key = k
	r.reject(checkPrintable("the idempotency key", string(k)))
}
func (IdempotencyKey) forPut()   {}
func (IdempotencyKey) forKey()   {}
func (IdempotencyKey) forWrite() {}

// Ack says which replicas must have a write before the response.
type Ack string

// With AckNone or AckLeader, a write has no automatic key, and is not repeated after a lost response.
const (
	AckNone   Ack = "none"
	AckLeader Ack = "leader"
	AckQuorum Ack = "quorum"
	AckAll    Ack = "all"
)

func (a Ack) apply(r *request) { r.optional("ack", string(a)) }
func (Ack) forPut()            {}
func (Ack) forKey()            {}
func (Ack) forWrite()          {}

// TTL deletes the key after this time, which is at least a millisecond.
type TTL time.Duration

func (t TTL) apply(r *request) { r.param("ttl_ms", time.Duration(t).Milliseconds()) }
func (t TTL) addTo(put object) { put["ttl_ms"] = time.Duration(t).Milliseconds() }
func (TTL) forPut()            {}

// LeaseID deletes the key when this lease ends.
type LeaseID string

func (id LeaseID) apply(r *request) { r.param("lease", id) }
func (id LeaseID) addTo(put object) { put["lease"] = id }
func (LeaseID) forPut()             {}

// KeepTTL keeps the key's present expiry or lease, which a put otherwise removes.
var KeepTTL Expiry = keepTTL{}

type keepTTL struct{}

func (keepTTL) apply(r *request) { r.param("keep_ttl", true) }
func (keepTTL) addTo(put object) { put["keep_ttl"] = true }
func (keepTTL) forPut()          {}

// checkOptions refuses options of which one would be ignored.
func checkOptions[O option](options []O) error {
	var keeps, sets bool
	for i, o := range options {
		for _, earlier := range options[:i] {
			if reflect.TypeOf(earlier) == reflect.TypeOf(o) && any(earlier) != any(o) {
				return invalid(fmt.Sprintf("the option %T has two values", o), "pass only one of them")
			}
		}
		switch any(o).(type) {
		case nil:
			return invalid("an option is nil", "omit the option")
		case keepTTL:
			keeps = true
		case TTL, LeaseID:
			sets = true
		}
	}
	if keeps && sets {
		return invalid("KeepTTL excludes a TTL and a lease", "pass only one of them")
	}
	return nil
}

func with[O option](r *request, options []O) *request {
	if err := checkOptions(options); err != nil {
		r.reject(err)
		return r
	}
	for _, o := range options {
		o.apply(r)
	}
	return r
}
