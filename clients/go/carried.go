// The transactions of Finish that travel in a worker's requests.
//
// A worker gives each transaction one try. Unless that has an answer, the handler sends the transaction alone, under the
// same idempotency key if the outcome is unknown. So all errors, and all retries, are those of an ordinary transaction.

package quorate

import (
	"context"
	"encoding/json"
	"time"
)

const (
	// transactionsMax is the server's limit on the transactions of one request.
	transactionsMax = 128
	// gatheredMax is the most results for which a take waits. Further results gain little, and must still fit into the
	// request.
	gatheredMax = transactionsMax / 2
	// gatherMax is the longest wait of a take for results. Handlers that do not wait themselves have ended by then.
	gatherMax = 25 * time.Millisecond
	// carriedBytesMax keeps a full request below the 1 MiB that proxies commonly allow. A larger transaction goes alone.
	carriedBytesMax = 4096
	// refusedFor is the time for which transactions go alone after a refused request. A node of release 0.7.0 refuses
	// all of them.
	refusedFor = time.Minute
	// lateFor is the time for which they go alone after one has run out of time. A held key or a stopped shard would
	// delay each request.
	lateFor = 10 * time.Second
)

type carriedTxn struct {
	Txn            json.RawMessage `json:"txn"`
	IdempotencyKey IdempotencyKey  `json:"idempotency_key"`
	Traceparent    string          `json:"traceparent,omitempty"`
}

type wireOutcome struct {
	Answer *struct {
		wireBranch
		Receipt Receipt
	}
	Problem struct {
		Code    Code
		Applied Outcome
	}
}

func (o wireOutcome) isLate() bool { return o.Problem.Code == ErrDeadlineExceeded }

// carry tries a transaction in the worker's next request. Without an answer, it returns the idempotency key if the
// transaction may have been applied.
func (h *heldJob) carry(ctx context.Context, txn Txn) (answer *Transacted, openKey IdempotencyKey) {
	keyspace := h.member.group.keyspace
	r := keyspace.txnRequest(write, txn)
	if keyspace.fence != nil || r.err != nil || ctx.Err() != nil {
		return nil, ""
	}
	key := IdempotencyKey(automaticKeyPrefix + uniqueName() + r.trace(ctx))
	if len(r.body) > carriedBytesMax {
		return nil, ""
	}
	p := h.dispatcher.postTransaction(h, &carriedTxn{r.body, key, r.header.Get(traceparentName)})
	if p == nil {
		return nil, ""
	}
	defer h.unanswered.Add(-1)
	select {
	case <-p.done:
	case <-ctx.Done():
		h.dispatcher.locked(func() {
			if h.dispatcher.outbox.withdraw(p) {
				key = ""
			}
		})
		return nil, key
	}
	if wire := p.outcome.Answer; wire != nil {
		return &Transacted{wire.decode(), wire.Receipt}, ""
	}
	if p.outcome.Problem.Applied == NotApplied {
		return nil, ""
	}
	return nil, key
}

// postTransaction returns nil if the transaction must go alone. Otherwise it counts the transaction as unanswered.
func (d *dispatcher) postTransaction(h *heldJob, txn *carriedTxn) (p *parcel) {
	d.locked(func() {
		if d.outbox.transactions < transactionsMax && time.Until(d.carriesFrom) <= 0 && d.sending.Err() == nil {
			p = d.pack(jobResult{job: h.Job, action: actionAck, txn: txn})
			h.unanswered.Add(1)
			d.outbox.transactions++
			d.enqueue(p)
		}
	})
	return p
}
