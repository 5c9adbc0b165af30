// Transactions with compares, and their results.

package quorate

import (
	"cmp"
	"context"
	"encoding/base64"
	"math"
)

// Txn applies Then if all compares of When hold, and otherwise Else.
type Txn struct {
	When       []Compare
	Then, Else []Op
}

// Compare is a condition of a transaction.
type Compare struct{ wire object }

// Op is an operation of a transaction.
type Op struct{ wire object }

// Target is the number of a key that a compare examines. It is 0 for a missing key.
type Target string

// TargetNumber is the decimal integer in the key's value.
const (
	TargetVersion        Target = "version"
	TargetCreateRevision Target = "create_revision"
	TargetModRevision    Target = "mod_revision"
	TargetNumber         Target = "number"
)

// Relation has the stored data on its left side.
type Relation string

// The relations of compares.
const (
	Equal    Relation = "equal"
	NotEqual Relation = "not_equal"
	Greater  Relation = "greater"
	Less     Relation = "less"
)

// Range has the keys from Start and below End. An empty End has no limit.
type Range struct{ Start, End string }

func (r Range) contains(key string) bool { return r.Start <= key && (r.End == "" || key < r.End) }

// within returns the intersection of two ranges.
func (r Range) within(other Range) Range {
	return Range{max(r.Start, other.Start), cmp.Or(min(r.End, other.End), r.End, other.End)}
}

// Prefix returns the range of the keys with a prefix.
func Prefix(prefix string) Range {
	end := []byte(prefix)
	for len(end) > 0 && end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	if len(end) > 0 {
		end[len(end)-1]++
	}
	return Range{cmp.Or(prefix, "\x00"), string(end)}
}

// Keys is one key, or a range.
type Keys interface{ string | Range }

func withKeys[K Keys](keys K, fields object) object {
	switch keys := any(keys).(type) {
	case string:
		fields["key_base64"] = encode(keys)
	case Range:
		fields["key_base64"], fields["range_end_base64"] = encode(keys.Start), encode(keys.End)
	}
	return fields
}

// CompareNumber compares a key, or every key of a range. An empty range counts as one missing key.
func CompareNumber[K Keys](keys K, target Target, relation Relation, value int64) Compare {
	return Compare{withKeys(keys, object{"target": target, "result": relation, "value": value})}
}

// CompareValue compares bytes, so "9" is greater than "100". It never holds for a missing key.
func CompareValue(key string, relation Relation, value []byte) Compare {
	return Compare{withKeys(key, object{"target": "value", "result": relation, "value_base64": encodeValue(value)})}
}

// Absent holds if no such key exists.
func Absent[K Keys](keys K) Compare { return CompareNumber(keys, TargetVersion, Equal, 0) }

// Exists holds if the key exists.
func Exists(key string) Compare { return CompareNumber(key, TargetVersion, Greater, 0) }

// Unchanged holds if the key still has this ModRevision.
func Unchanged(key string, revision int64) Compare {
	return CompareNumber(key, TargetModRevision, Equal, revision)
}

// AtLeast holds if the decimal number in the key is least or more.
func AtLeast(key string, least int64) Compare {
	if least == math.MinInt64 {
		// Every number qualifies, and no key reaches this version.
		return CompareNumber(key, TargetVersion, Less, math.MaxInt64)
	}
	return CompareNumber(key, TargetNumber, Greater, least-1)
}

// OpPut sets a key.
func OpPut(key string, value []byte, expiry ...Expiry) Op {
	put := withKeys(key, object{"value_base64": encodeValue(value)})
	if err := checkOptions(expiry); err != nil {
		put["expiry"], expiry = refused{err}, nil
	}
	for _, e := range expiry {
		e.addTo(put)
	}
	return Op{object{"put": put}}
}

// refused stands for an invalid argument of an operation, and fails the encoding of its request.
type refused struct{ err error }

func (r refused) MarshalJSON() ([]byte, error) { return nil, r.err }

// OpIncrement adds to the decimal number in a key. A missing key counts as 0.
func OpIncrement(key string, by int64) Op {
	return Op{object{"increment": withKeys(key, object{"by": by})}}
}

// OpGet reads a key.
func OpGet(key string) Op { return Op{object{"get": withKeys(key, object{})}} }

// OpList reads up to limit keys.
func OpList(keys Range, limit int) Op {
	return Op{object{"range": withKeys(keys, object{"limit": limit})}}
}

// OpDelete removes a key or a range.
func OpDelete[K Keys](keys K) Op { return Op{object{"delete": withKeys(keys, object{})}} }

// OpAppend appends a record to a stream.
func OpAppend(stream string, record NewRecord) Op {
	fields := record.encode()
	fields["stream"] = stream
	return Op{object{"append": fields}}
}

// OpTxn is a transaction inside a transaction. It needs one shard, and cannot use streams.
func OpTxn(txn Txn) Op { return Op{object{"txn": txn.encode()}} }

func (t Txn) encode() object {
	compares := convert(t.When, func(c Compare) object { return c.wire })
	operation := func(o Op) object { return o.wire }
	return object{"compares": compares, "then": convert(t.Then, operation), "else": convert(t.Else, operation)}
}

// OpResult is the result of one operation, with the fields of its kind. A further field would break unkeyed literals,
// so [OpResult.Found] and [OpResult.DelayedID] read fields that their operations do not otherwise use.
type OpResult struct {
	// ModRevision is the revision of a put, an increment, or a delete that removed a key.
	ModRevision int64
	// Number is the sum after an increment.
	Number  int64
	Deleted int
	// Item is the result of a get, without its Key. It is nil if the key does not exist.
	Item *Item
	// Items are the keys of a list, and Next is the first key beyond its limit.
	Items    []Item
	Next     string
	Appended *RecordPosition
	Nested   *BranchResult
}

// Found reports whether the delayed record, the schedule or the run of an operation such as [OpCancelDelayed] existed
// before. It has no meaning for other operations.
func (r OpResult) Found() bool { return r.Number != 0 }

// DelayedID returns the ID by which the delayed record of an [OpAppend] is moved or cancelled. It is empty for other
// records and operations.
func (r OpResult) DelayedID() string {
	if r.Appended == nil {
		return ""
	}
	return r.Next
}

// BranchResult has the results of the branch that ran.
type BranchResult struct {
	// Succeeded means that all compares held.
	Succeeded bool
	Results   []OpResult
}

// Transacted is the result of a transaction.
type Transacted struct {
	BranchResult
	Receipt Receipt
}

// Transact runs a transaction. A failed compare is no error: check Succeeded.
func (k *Keyspace) Transact(ctx context.Context, txn Txn, options ...WriteOption) (Transacted, error) {
	var wire wireBranch
	got, err := with(k.txnRequest(write, txn), options).send(ctx, &wire)
	return Transacted{wire.decode(), got.receipt}, err
}

// txnRequest returns a request for the leader of the transaction's first key.
func (k *Keyspace) txnRequest(kind requestKind, txn Txn) *request {
	r := k.request(kind, "POST", "txn").json(txn.encode())
	if kind == read {
		r.param("read", Strong)
	}
	for i := 0; i < len(txn.When) && r.routingKey == ""; i++ {
		r.routingKey = keyOf(txn.When[i].wire)
	}
	for i := 0; i < len(txn.Then) && r.routingKey == ""; i++ {
		for _, fields := range txn.Then[i].wire {
			r.routingKey = keyOf(fields.(object))
		}
	}
	return r
}

func keyOf(fields object) string {
	encoded, _ := fields["key_base64"].(string)
	key, _ := base64.StdEncoding.DecodeString(encoded)
	return string(key)
}

type wireBranch struct {
	Succeeded bool
	Responses []wireResult
}

type wireResult struct {
	Put, Increment, Delete struct {
		ModRevision int64 `json:"mod_revision"`
		Value       int64
		Deleted     int
	}
	Get   struct{ Item *wireItem }
	Range struct {
		Items []wireItem
		Next  []byte `json:"next_base64"`
	}
	Append *wirePosition
	Txn    *wireBranch
	Start  *struct{ Created bool }

	PutDelayed     wireFound `json:"put_delayed"`
	MoveDelayed    wireFound `json:"move_delayed"`
	CancelDelayed  wireFound `json:"cancel_delayed"`
	PutSchedule    wireFound `json:"put_schedule"`
	DeleteSchedule wireFound `json:"delete_schedule"`
}

type wireFound struct{ Found bool }

func (w wireBranch) decode() BranchResult {
	return BranchResult{w.Succeeded, convert(w.Responses, wireResult.decode)}
}

func (w wireResult) decode() OpResult {
	result := OpResult{
		ModRevision: cmp.Or(w.Put.ModRevision, w.Increment.ModRevision, w.Delete.ModRevision),
		Number:      w.Increment.Value,
		Deleted:     w.Delete.Deleted,
		Item:        ifPresent(w.Get.Item, wireItem.decode),
		Items:       convert(w.Range.Items, wireItem.decode),
		Next:        string(w.Range.Next),
		Appended:    ifPresent(w.Append, wirePosition.decode),
		Nested:      ifPresent(w.Txn, wireBranch.decode),
	}
	if w.Append != nil {
		result.Next = w.Append.DelayedID
	}
	if w.PutDelayed.Found || w.MoveDelayed.Found || w.CancelDelayed.Found || w.PutSchedule.Found || w.DeleteSchedule.Found {
		result.Number = 1
	}
	if w.Start != nil && !w.Start.Created {
		result.Number = 1
	}
	return result
}

func ifPresent[A, B any](wire *A, decode func(A) B) *B {
	if wire == nil {
		return nil
	}
	decoded := decode(*wire)
	return &decoded
}
