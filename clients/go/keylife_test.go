// A write of unknown outcome is sent again only while the cluster certainly remembers its idempotency key.

package quorate

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"
)

// suspension is the time by which the wall clock is ahead of the monotonic clock.
type suspension struct{ atomic.Int64 }

func (s *suspension) during(step http.HandlerFunc, d time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s.Add(int64(d))
		step(w, r)
	}
}

func (s *suspension) scripted(t *testing.T, steps ...http.HandlerFunc) (*Keyspace, func() []*http.Request) {
	s.Store(0)
	k, requests := scripted(t, steps...)
	k.client.wallClock = func() time.Time { return time.Now().Round(0).Add(time.Duration(s.Load())) }
	return k, requests
}

func expectForgotten(t *testing.T, err error, requests []*http.Request, count int) {
	t.Helper()
	expect(t, err, ErrDeadlineExceeded, Unknown)
	if asError(err).IdempotencyKey != "" || len(requests) != count {
		t.Fatal(err, len(requests))
	}
}

func TestWriteIsNotSentAfterItsKeyHasEnded(t *testing.T) {
	var s suspension
	slow := s.during(lose, 5*time.Minute)
	k, requests := s.scripted(t, slow, slow, ok("{}"))
	_, err := k.Put(background, "a", nil)
	expectForgotten(t, err, requests(), 2)
}

func TestCommitIsNotSettledAfterItsKeyHasEnded(t *testing.T) {
	var s suspension
	slow := s.during(lose, 5*time.Minute)
	k, requests := s.scripted(t, slow, slow, ok(`{"succeeded":true}`))
	k.client.budget = retryBudget{}
	err := k.Transaction(background, putOne)
	expect(t, err, ErrUnavailable, Unknown)
	if len(requests()) != 2 {
		t.Fatal(len(requests()))
	}
}

func TestLateResponseToARetryProvesNothing(t *testing.T) {
	var s suspension
	k, requests := s.scripted(t, lose, s.during(ok("{}"), 10*time.Minute))
	_, err := k.Put(background, "a", nil)
	expectForgotten(t, err, requests(), 2)
}

func TestTimeWithoutAPossibleEffectDoesNotAgeAKey(t *testing.T) {
	var s suspension
	k, _ := s.scripted(t, s.during(ok("{}"), 10*time.Minute))
	must(k.Put(background, "a", nil))
}

func TestChosenKeyLastsAsLongAsTheContractSays(t *testing.T) {
	var s suspension
	k, _ := s.scripted(t, s.during(lose, 10*time.Minute), ok("{}"))
	must(k.Put(background, "a", nil, IdempotencyKey("order-17")))
	for _, options := range [][]PutOption{{IdempotencyKey("order-17")}, nil} {
		k, requests := s.scripted(t, ok(`{"contract":{"idempotency_ttl_s":60}}`), s.during(lose, time.Minute), ok("{}"))
		must(k.client.CreateKeyspace(background, k.name, nil))
		_, err := k.Put(background, "a", nil, options...)
		expectForgotten(t, err, requests(), 2)
	}
}

func TestMonotonicClockEndsAKeyWhileTheWallClockIsSetBack(t *testing.T) {
	var s suspension
	k, requests := s.scripted(t, s.during(lose, -time.Hour), hang)
	k.client.keyTTLs.Store(k.name, 300*time.Millisecond)
	_, err := k.Put(background, "a", nil)
	if expect(t, err, ErrDeadlineExceeded, Unknown); asError(err).IdempotencyKey != "" || len(requests()) > 2 {
		t.Fatal(err, len(requests()))
	}
}

func TestNodeJudgesARetryByItsAge(t *testing.T) {
	var s suspension
	expired := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Quorate-Reason", "key_expired")
		respond(504, "", `{"code":"DEADLINE_EXCEEDED","applied":"unknown"}`)(w, r)
	}
	k, requests := s.scripted(t, s.during(lose, 7*time.Minute), expired, ok("{}"))
	_, err := k.Put(background, "a", nil, IdempotencyKey("order-17"))
	expectForgotten(t, err, requests(), 2)
	first, second := requests()[0].Header.Get("Quorate-Retry-Age-Ms"), requests()[1].Header.Get("Quorate-Retry-Age-Ms")
	if first != "" || must(time.ParseDuration(second+"ms")).Truncate(time.Minute) != 7*time.Minute {
		t.Fatal(first, second)
	}
}
