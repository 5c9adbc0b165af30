// Retries, failover and outcomes against scripted nodes, and the parts that need no node.

package quorate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const strongReceipt = `{"delivered":"linearizable"}`

var (
	background = context.Background()
	tooLarge   = refuseFor("idempotency_key", ErrInvalidArgument)
)

func respond(status int, receipt, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Quorate-Receipt", receipt)
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

func ok(body string) http.HandlerFunc { return respond(200, strongReceipt, body) }

func refuse(code Code, fields string) http.HandlerFunc {
	return respond(503, "", fmt.Sprintf(`{"code":"%s","applied":"not_applied"%s}`, code, fields))
}

func refuseFor(reason string, code Code) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Quorate-Reason", reason)
		refuse(code, "")(w, r)
	}
}

func lose(http.ResponseWriter, *http.Request)     { panic(http.ErrAbortHandler) }
func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// scripted returns a keyspace whose three nodes give these responses in turn, and the requests so far. The last response
// repeats.
func scripted(t *testing.T, steps ...http.HandlerFunc) (*Keyspace, func() []*http.Request) {
	var mu sync.Mutex
	var sent []*http.Request
	config := Config{Timeout: time.Minute, User: "ann", Password: "é:"}
	for range 3 {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			if user, password, _ := r.BasicAuth(); user != "ann" || password != "é:" {
				t.Error("wrong login:", user, password)
			}
			mu.Lock()
			step := steps[min(len(sent), len(steps)-1)]
			sent = append(sent, r)
			mu.Unlock()
			step(w, r)
		}))
		t.Cleanup(node.Close)
		config.Endpoints = append(config.Endpoints, node.URL)
	}
	client, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client.Keyspace("default"), func() []*http.Request {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(sent)
	}
}

func expect(t *testing.T, err error, code Code, outcome Outcome) {
	t.Helper()
	if !errors.Is(err, code) || errors.Is(err, ErrOutcomeUnknown) != (outcome == Unknown) {
		t.Fatalf("got %v, want %s (%s)", err, code, outcome)
	}
}

func TestRetryKeepsItsKeyAndLeavesTheNode(t *testing.T) {
	k, requests := scripted(t, lose, ok("{}"))
	for range 2 {
		if _, err := k.Put(background, "a", nil); err != nil {
			t.Fatal(err)
		}
	}
	keys := convert(requests(), func(r *http.Request) string { return r.Header.Get("Idempotency-Key") })
	hosts := convert(requests(), func(r *http.Request) string { return r.Host })
	if keys[0] != keys[1] || keys[1] == keys[2] || hosts[0] == hosts[1] || hosts[1] != hosts[2] {
		t.Fatal(keys, hosts)
	}
}

func TestOutcomes(t *testing.T) {
	type steps = []http.HandlerFunc
	for name, c := range map[string]struct {
		steps   steps
		code    Code
		outcome Outcome
	}{
		"a refusal does not settle a lost attempt": {steps{lose, refuse(ErrUnauthenticated, "")}, ErrUnauthenticated, Unknown},
		"a decision of the keyspace settles it":    {steps{lose, refuse(ErrConflict, `,"receipt":{}`)}, ErrConflict, NotApplied},
		"a write without its key is not repeated":  {steps{tooLarge, lose}, ErrUnavailable, Unknown},
		"a key stays after a lost attempt":         {steps{lose, tooLarge}, ErrInvalidArgument, Unknown},
		"a provisional write is no success":        {steps{respond(202, "{}", `{"provisional":{"id":"p"}}`)}, ErrProvisional, Unknown},
		"another server's page is no success":      {steps{respond(200, "", "hello")}, ErrUnsupportedVersion, Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			// The first call opens a connection. On a used connection, net/http may repeat a request itself.
			k, requests := scripted(t, append(steps{ok("{}")}, c.steps...)...)
			k.Delete(background, "a")
			_, err := k.Delete(background, "a")
			if expect(t, err, c.code, c.outcome); len(requests()) != 1+len(c.steps) {
				t.Fatal(len(requests()), "requests")
			}
		})
	}
}

func TestFailedConnectionHasNoEffect(t *testing.T) {
	k, _ := scripted(t, ok("{}"))
	k.client.credentials.first.DialContext = func(context.Context, string, string) (net.Conn, error) { return nil, io.EOF }
	k.client.budget = retryBudget{}
	_, err := k.Put(background, "a", nil)
	if expect(t, err, ErrUnavailable, NotApplied); asError(err).Attempts != 3 {
		t.Fatal(asError(err).Attempts, "attempts")
	}
}

func TestReasonDecidesOnAutomaticKey(t *testing.T) {
	const sentence = "replication = leaderless cannot support idempotency keys"
	for _, c := range []struct {
		reason, detail string
		hadKey         []bool
	}{
		{"idempotency_key", "another sentence", []bool{true, false, true}},
		{"leaderless_idempotency_key", "another sentence", []bool{true, false, false}},
		{"other", sentence, []bool{true, true}},
	} {
		k, requests := scripted(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Quorate-Reason", c.reason)
			refuse(ErrInvalidArgument, `,"detail":"`+c.detail+`"`)(w, r)
		}, ok("{}"))
		k.Put(background, "a", nil)
		k.Put(background, "a", nil)
		var hadKey []bool
		for _, r := range requests() {
			hadKey = append(hadKey, r.Header.Get("Idempotency-Key") != "")
		}
		if !slices.Equal(hadKey, c.hadKey) {
			t.Error(c, hadKey)
		}
	}
}

func TestKeysAndFencesAreNeverDropped(t *testing.T) {
	k, _ := scripted(t, tooLarge, ok("{}"))
	for _, key := range []IdempotencyKey{"k", ""} {
		_, err := k.Put(background, "a", nil, key)
		expect(t, err, ErrInvalidArgument, NotApplied)
	}
	_, err := k.Fenced("").Put(background, "a", nil)
	expect(t, err, ErrInvalidArgument, NotApplied)
}

func TestRequestedWaitNeedsNoBudget(t *testing.T) {
	paused := refuseFor("reshard", ErrUnavailable)
	k, requests := scripted(t, paused, refuse(ErrOverloaded, `,"retry_after_ms":1`), refuse(ErrNoQuorum, `,"retry_after_ms":1`))
	k.client.budget = retryBudget{}
	_, err := k.Get(background, "a")
	if expect(t, err, ErrNoQuorum, NotApplied); len(requests()) != 3 || requests()[0].Host != requests()[2].Host {
		t.Fatal(requests())
	}
}

func TestBudgetBoundsRetries(t *testing.T) {
	k, requests := scripted(t, refuse(ErrOverloaded, ""))
	done := make(chan error)
	for range 50 {
		go func() {
			_, err := k.Get(background, "a")
			done <- err
		}()
	}
	for range 50 {
		expect(t, <-done, ErrOverloaded, NotApplied)
	}
	if count := len(requests()); count <= 50 || count > 80 {
		t.Fatal(count, "requests")
	}
}

func TestCancellationTellsTheOutcome(t *testing.T) {
	ctx, cancel := context.WithCancel(background)
	k, _ := scripted(t, func(w http.ResponseWriter, r *http.Request) {
		cancel()
		hang(w, r)
	})
	for _, outcome := range []Outcome{Unknown, NotApplied} {
		_, err := k.Put(ctx, "a", nil)
		if expect(t, err, ErrCancelled, outcome); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
	}
}

func TestFunctionStopsAtUnknownOutcome(t *testing.T) {
	k, _ := scripted(t, tooLarge, lose, ok(`{"succeeded":true}`))
	expect(t, k.Transaction(background, func(tx *Tx) error {
		tx.Put("a", nil)
		return nil
	}), ErrUnavailable, Unknown)
}

func TestFunctionCannotIgnoreProvisionalRead(t *testing.T) {
	k, _ := scripted(t, refuse(ErrKeyNotFound, `,"receipt":{"delivered":"provisional"}`), ok(`{"succeeded":true}`))
	expect(t, k.Transaction(background, func(tx *Tx) error {
		value, _, _ := tx.Get("a")
		tx.Put("b", value)
		return nil
	}), ErrInvalidArgument, NotApplied)
}

func TestLeaseEndsWhileNodesAreSilent(t *testing.T) {
	var isSilent atomic.Bool
	k, _ := scripted(t, func(w http.ResponseWriter, r *http.Request) {
		if isSilent.Load() {
			hang(w, r)
		}
		ok(`{"id":"1","remaining_ms":200}`)(w, r)
	})
	lease, err := k.Lease(background, LeaseOptions{TTL: 200 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	isSilent.Store(true)
	<-lease.Context().Done()
	expect(t, context.Cause(lease.Context()), ErrLeaseNotFound, NotApplied)
}

func TestSlowWriteIsNoHeldLock(t *testing.T) {
	k, _ := scripted(t, ok(`{"id":"1"}`), refuse(ErrDeadlineExceeded, ""), ok(`{"holder":null}`), ok(`{"token":7}`))
	if lock, err := k.TryLock(background, "a", LockOptions{TTL: time.Hour}); err != nil || lock.Token != 7 {
		t.Fatal(err)
	}
}

func TestWatchResumesAfterLastCompleteEvent(t *testing.T) {
	k, requests := scripted(t, ok(":\n\nevent: progress\nid: 1,2\n\nevent: changes\nid: 1,3\n"), refuse(ErrCompacted, ""))
	watch, _ := k.Watch(background, WatchOptions{After: "1,1"})
	for _, err := range watch.Changes(background) {
		expect(t, err, ErrCompacted, NotApplied)
	}
	if after := requests()[1].URL.Query().Get("after"); after != "1,2" {
		t.Fatal(after)
	}
}

func TestSessionMergesConcurrentResponses(t *testing.T) {
	var s Session
	s.Join("64:7,128:3;192=0:4@5.00002")
	s.Join("9:18446744073709551615,128:2;192=0:1,1:9@5.00001")
	sent := s.Token()
	if sent != "9:18446744073709551615,64:7,128:3;192=0:4,1:9@5.00002" {
		t.Fatal(sent)
	}
	s.follow(sent, "@6.00000")
	s.Join("128:8")
	if s.follow(sent, "64:7,128:4@5.00003"); s.Token() != "64:7,128:8@6.00000" {
		t.Fatal(s.Token())
	}
	expect(t, s.Join("64:x"), ErrInvalidArgument, NotApplied)
}

func TestPositionIsReachedOnlyInAllShards(t *testing.T) {
	got := convert([]Position{"9,4", "9,5", "9"}, Position("10,4").hasReached)
	if !slices.Equal(got, []bool{true, false, false}) {
		t.Fatal(got)
	}
}

func TestLostResponseDoesNotHideRefusal(t *testing.T) {
	k, _ := scripted(t, refuse(ErrNoQuorum, ""), lose)
	k.client.budget = retryBudget{tokens: 1}
	_, err := k.Put(background, "a", nil)
	expect(t, err, ErrNoQuorum, Unknown)
}

func TestCommitIsSettledWithoutBudget(t *testing.T) {
	commit := func(second http.HandlerFunc) error {
		k, requests := scripted(t, lose, second)
		k.client.budget = retryBudget{}
		err := k.Transaction(background, func(tx *Tx) error {
			tx.Put("a", nil)
			return nil
		})
		keys := convert(requests(), func(r *http.Request) string { return r.Header.Get("Idempotency-Key") })
		if len(keys) != 2 || keys[0] != keys[1] {
			t.Fatal(keys)
		}
		return err
	}
	if err := commit(ok(`{"succeeded":true}`)); err != nil {
		t.Fatal(err)
	}
	expect(t, commit(refuse(ErrUnauthenticated, "")), ErrUnavailable, Unknown)
	expect(t, commit(refuse(ErrFenced, `,"receipt":{}`)), ErrFenced, NotApplied)
}

func TestSyncNamesTheMirrorsFailure(t *testing.T) {
	k, _ := scripted(t, hang)
	m := &Mirror{keyspace: k, lifetime: background, err: notApplied(ErrNoQuorum, "", "")}
	ctx, cancel := context.WithTimeout(background, 0)
	defer cancel()
	err := m.Sync(ctx)
	if expect(t, err, ErrNoQuorum, NotApplied); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatal(err)
	}
}

func TestInvalidArgumentsSendNothing(t *testing.T) {
	k, requests := scripted(t, ok("{}"))
	errorOf := func(_ any, err error) error { return err }
	for _, err := range []error{
		errorOf(k.Put(background, "a", nil, KeepTTL, TTL(time.Hour))),
		errorOf(k.Put(background, "a", make([]byte, 1<<21))),
		errorOf(k.Get(background, "a", nil)),
		errorOf(k.Get(background, "a", Strong, Eventual)),
		errorOf(k.Put(background, "a", nil, IfRevision(1), IfRevision(2))),
		errorOf(k.Delete(background, "a", IfRevision(0))),
		errorOf(k.Transact(background, Txn{Then: []Op{OpPut("a", nil, nil)}})),
		errorOf(k.Transact(background, Txn{Then: []Op{OpPut("a", nil, TTL(time.Hour), TTL(time.Minute))}})),
		errorOf(k.Watch(background, WatchOptions{Patience: -1})),
		errorOf(k.Consumer(ConsumerOptions{}).Commit(background, nil)),
		errorOf(TupleKey(1.5)),
		errorOf(TupleKey(uint64(1 << 63))),
		k.TransactionOnce(background, "", putOne),
	} {
		expect(t, err, ErrInvalidArgument, NotApplied)
	}
	if len(requests()) > 0 {
		t.Fatal(requests())
	}
}

func putOne(tx *Tx) error {
	tx.Put("a", nil)
	return nil
}

// movableDeadline lets time pass without a sleep.
type movableDeadline struct {
	context.Context
	at time.Time
}

func (m *movableDeadline) Deadline() (time.Time, bool) { return m.at, true }

func TestCommitNeedsTimeForItsOutcome(t *testing.T) {
	k, _ := scripted(t, ok(`{"succeeded":true}`))
	ctx := &movableDeadline{background, time.Now().Add(time.Minute)}
	expect(t, k.Transaction(ctx, func(tx *Tx) error {
		ctx.at = time.Now().Add(time.Second)
		return putOne(tx)
	}), ErrDeadlineExceeded, NotApplied)
}

func TestFailedCommitUnderOwnKeySettlesNothing(t *testing.T) {
	k, _ := scripted(t, lose, ok(`{"succeeded":false}`), refuse(ErrFenced, `,"receipt":{}`))
	expect(t, k.TransactionOnce(background, "k", putOne), ErrFenced, Unknown)
}

func TestMirrorsStartOutlastsTheBudget(t *testing.T) {
	k, _ := scripted(t, refuse(ErrNoQuorum, ""), ok(`{"position":"1"}`), hang)
	k.client.budget = retryBudget{}
	must(k.Mirror(background, MirrorOptions{})).Close()
}

func TestCancellationThatFailsHalfwayIsPartlyApplied(t *testing.T) {
	k, _ := scripted(t, ok(`{"cancelled":2,"next":"1.0.9"}`), refuse(ErrQuotaExceeded, ""))
	_, err := k.Group("g").CancelKey(background, "s", "a")
	expect(t, err, ErrQuotaExceeded, Unknown)
}

func TestWorkerIsIdleOnlyAfterATakeWithoutResults(t *testing.T) {
	job := `{"stream":"s","partition":0,"offset":0,"token":1,"attempt":1}`
	k, sent := scripted(t, ok(`{"jobs":[`+job+`]}`), ok(`{"results":["applied"]}`), ok(`{}`))
	err := k.Group("g").Worker("s").Run(background, func(context.Context, *Job) error { return nil },
		WorkerOptions{UntilIdle: true, Concurrency: 1})
	if err != nil || len(sent()) != 3 {
		t.Fatalf("got %v after %d requests", err, len(sent()))
	}
}
