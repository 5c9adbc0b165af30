// Errors. Each says whether the operation was applied, and what to do next.

package quorate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"
)

// Code is the kind of an [Error], for [errors.Is].
type Code string

func (c Code) Error() string { return string(c) }

// A node explains each of these codes at /errors/CODE.
const (
	ErrCompacted            Code = "COMPACTED"
	ErrConflict             Code = "CONFLICT"
	ErrCorrupt              Code = "CORRUPT"
	ErrDeadlineExceeded     Code = "DEADLINE_EXCEEDED"
	ErrFenced               Code = "FENCED"
	ErrGroupNotFound        Code = "GROUP_NOT_FOUND"
	ErrIdempotencyKeyReused Code = "IDEMPOTENCY_KEY_REUSED"
	ErrInvalidArgument      Code = "INVALID_ARGUMENT"
	ErrKeyNotFound          Code = "KEY_NOT_FOUND"
	ErrKeyspaceNotFound     Code = "KEYSPACE_NOT_FOUND"
	ErrLeaseNotFound        Code = "LEASE_NOT_FOUND"
	ErrNoQuorum             Code = "NO_QUORUM"
	ErrNoSpace              Code = "NO_SPACE"
	ErrNotLeader            Code = "NOT_LEADER"
	ErrOverloaded           Code = "OVERLOADED"
	ErrPermissionDenied     Code = "PERMISSION_DENIED"
	ErrProtected            Code = "PROTECTED"
	ErrQuotaExceeded        Code = "QUOTA_EXCEEDED"
	ErrStreamNotFound       Code = "STREAM_NOT_FOUND"
	ErrTooStale             Code = "TOO_STALE"
	ErrUnauthenticated      Code = "UNAUTHENTICATED"
	ErrUnavailable          Code = "UNAVAILABLE"
	ErrUnsupportedVersion   Code = "UNSUPPORTED_VERSION"
)

const (
	// ErrCancelled means that the context was cancelled, or the client was closed.
	ErrCancelled Code = "CANCELLED"
	// ErrProvisional means that a node without a majority accepted the write, which may still be refused.
	ErrProvisional Code = "PROVISIONAL"
)

var (
	// ErrOutcomeUnknown matches every [Error] whose write may or may not have been applied.
	ErrOutcomeUnknown = errors.New("the outcome is unknown")
	// ErrLockHeld matches the [ErrDeadlineExceeded] of a wait for a lock that another client still holds.
	ErrLockHeld = errors.New("another client holds the lock")
)

// Outcome says whether a failed operation took effect.
type Outcome string

// The three outcomes of an error.
const (
	NotApplied Outcome = "not_applied"
	Applied    Outcome = "applied"
	Unknown    Outcome = "unknown"
)

// Error is the error of every call.
type Error struct {
	Code Code `json:"code"`
	// Applied covers all attempts of the call.
	Applied  Outcome `json:"applied"`
	Detail   string  `json:"detail"`
	NextStep string  `json:"next_step"`
	// Status is the HTTP status, or 0 if no node responded.
	Status       int   `json:"status"`
	RetryAfterMs int64 `json:"retry_after_ms"`
	// Receipt is present if the keyspace's data caused the error, as with a conflict.
	Receipt *Receipt `json:"receipt"`
	// CurrentRevision is the key's revision after ErrConflict, or 0 if the key does not exist.
	CurrentRevision int64 `json:"current_revision"`
	// ProvisionalID names the write's outcome in the HTTP API, after ErrProvisional.
	ProvisionalID string `json:"provisional_id"`
	// IdempotencyKey is an option with which a repeated call is applied only once. It is empty if the call had none.
	IdempotencyKey IdempotencyKey `json:"idempotency_key"`
	Attempts       int            `json:"attempts"`
	// Reason is the cause within the code, such as "several_shards".
	Reason string `json:"reason,omitempty"`
	cause  error
	// retryAfter is the header Retry-After.
	retryAfter time.Duration
}

func (e *Error) Error() string {
	return fmt.Sprintf("%s (%s): %s; next: %s", e.Code, e.Applied, e.Detail, e.NextStep)
}

// Unwrap returns the underlying error, such as that of the connection, if there is one.
func (e *Error) Unwrap() error { return e.cause }

// Is matches the error's [Code], [ErrOutcomeUnknown], and the errors of package context.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrOutcomeUnknown:
		return e.Applied == Unknown
	case context.DeadlineExceeded:
		return e.Code == ErrDeadlineExceeded
	case context.Canceled:
		return e.Code == ErrCancelled
	}
	return target == e.Code
}

// explainedBy returns a copy of an earlier error, or e if there is none. A timeout still matches the context's error.
func (e *Error) explainedBy(earlier *Error) *Error {
	if earlier == nil {
		return e
	}
	explained := *earlier
	if e.Code == ErrDeadlineExceeded {
		explained.cause = context.DeadlineExceeded
	}
	return &explained
}

// timeoutExplainedBy is like explainedBy, but keeps a cancellation.
func (e *Error) timeoutExplainedBy(earlier *Error) *Error {
	if e.Code != ErrDeadlineExceeded {
		return e
	}
	return e.explainedBy(earlier)
}

// IsTemporary returns whether another node, or a later attempt, may succeed.
func IsTemporary(err error) bool {
	return hasCode(err, ErrNoQuorum, ErrNotLeader, ErrUnavailable, ErrOverloaded, ErrDeadlineExceeded, ErrTooStale)
}

func hasCode(err error, codes ...Code) bool {
	e := asError(err)
	return e != nil && slices.Contains(codes, e.Code)
}

func asError(err error) *Error {
	e, _ := errors.AsType[*Error](err)
	return e
}

func notApplied(code Code, detail, nextStep string) *Error {
	return &Error{Code: code, Applied: NotApplied, Detail: detail, NextStep: nextStep}
}

func invalid(detail, nextStep string) *Error { return notApplied(ErrInvalidArgument, detail, nextStep) }

func undecodable(cause error, outcome Outcome) *Error {
	e := notApplied(ErrUnsupportedVersion, "a response cannot be decoded: "+cause.Error(),
		"check that the endpoint is a Quorate node")
	e.Applied, e.cause = outcome, cause
	return e
}

// contextError returns the error for a context that has ended.
func contextError(ctx context.Context) *Error {
	cause := context.Cause(ctx)
	if e := asError(cause); hasCode(cause, ErrCancelled, ErrLeaseNotFound) {
		return notApplied(e.Code, e.Detail, e.NextStep)
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return notApplied(ErrDeadlineExceeded, "the deadline has passed", "check the nodes with quorate status")
	}
	// The cause may be another call's error, whose code and outcome must not match this call.
	return notApplied(ErrCancelled, cause.Error(), "call again with another context")
}

// decodeProblem decodes a node's problem details, or the error page of a proxy.
func decodeProblem(response *http.Response, body []byte) *Error {
	status := response.StatusCode
	e := &Error{}
	if json.Unmarshal(body, e) != nil || e.Code == "" || e.Applied == "" {
		e = invalid(fmt.Sprintf("HTTP status %d, without problem details", status),
			"check the endpoint, and the proxies between this client and the node")
		if status >= 500 {
			e.Code, e.Applied = ErrUnavailable, Unknown
		}
	}
	if e.Applied != NotApplied && e.Applied != Applied {
		e.Applied = Unknown
	}
	e.Status = cmp.Or(e.Status, status)
	e.Reason = response.Header.Get("Quorate-Reason")
	seconds, _ := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 16)
	e.retryAfter = time.Duration(seconds) * time.Second
	return e
}

func (e *Error) isReshard() bool { return e.Code == ErrUnavailable && e.Reason == "reshard" }
