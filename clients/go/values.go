// Typed values. The nodes apply the operations, so the changes of concurrent clients all count.

package quorate

import (
	"cmp"
	"context"
	"encoding/json"
)

// Result is the result of a call on a typed value. A missing key is an empty value.
type Result[T any] struct {
	Value T
	// Revision is the key's ModRevision, or 0 if the key does not exist.
	Revision int64
	Receipt  Receipt
}

type typedValue struct {
	keyspace  *Keyspace
	key, kind string
}

// operation names an operation, and the field of its response that is the result.
type operation struct {
	name   string
	fields object
	result string
}

func (o operation) within(field string) operation {
	return operation{"within", object{"field": wireText(field), "operation": object{o.name: o.fields}}, o.result}
}

func increment(by int64) operation   { return operation{"increment", object{"by": by}, "value"} }
func add(members []string) operation { return operation{"add", encodeMembers(members), "added"} }
func remove(members []string) operation {
	return operation{"remove", encodeMembers(members), "removed"}
}

func encodeMembers(members []string) object {
	return object{"members": convert(members, func(member string) wireText { return wireText(member) })}
}

func apply[T any](ctx context.Context, v typedValue, o operation, options []KeyOption) (Result[T], error) {
	r := with(v.keyspace.request(write, "POST", "values", v.key), options)
	var wire struct {
		Answers  [1]map[string]json.RawMessage
		Revision int64
	}
	got, err := r.json(object{"operations": []object{{o.name: o.fields}}}).send(ctx, &wire)
	if err != nil {
		return Result[T]{}, err
	}
	result := Result[T]{Revision: wire.Revision, Receipt: got.receipt}
	if err := json.Unmarshal(wire.Answers[0][o.result], &result.Value); err != nil {
		return result, undecodable(err, Applied)
	}
	return result, nil
}

func (v typedValue) part(name string, level ...Level) *request {
	return with(v.keyspace.request(read, "GET", "values", v.key).param("part", name), level)
}

// fetch reads a part of a value. If the key is missing, pick gets a zero value.
func fetch[W, T any](ctx context.Context, v typedValue, r *request, pick func(W) T) (Result[T], error) {
	var wire W
	var head struct {
		Kind        string
		ModRevision int64 `json:"mod_revision"`
	}
	got, err := r.send(ctx, &head)
	if receipt, ok := receiptOfAbsence(err); ok {
		return Result[T]{pick(wire), 0, receipt}, nil
	}
	if err != nil {
		return Result[T]{}, err
	}
	if head.Kind != "" && head.Kind != v.kind {
		return Result[T]{}, invalid("the keyspace has values = "+head.Kind, "use a keyspace with values = "+v.kind)
	}
	if err := json.Unmarshal(got.body, &wire); err != nil {
		return Result[T]{}, undecodable(err, NotApplied)
	}
	return Result[T]{pick(wire), head.ModRevision, got.receipt}, nil
}

// wireText is a string, or an object with base64 for bytes that are not UTF-8.
type wireText string

func (t wireText) String() string { return string(t) }

func (t wireText) MarshalJSON() ([]byte, error) {
	return json.Marshal(object{"base64": encode(string(t))})
}

func (t *wireText) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		return json.Unmarshal(data, (*string)(t))
	}
	var wire struct{ Base64 []byte }
	err := json.Unmarshal(data, &wire)
	*t = wireText(wire.Base64)
	return err
}

// Counter is a number of 64 bits.
type Counter struct{ value typedValue }

// Counter returns a handle, in a keyspace with values = counter.
func (k *Keyspace) Counter(key string) Counter { return Counter{typedValue{k, key, "counter"}} }

// Increment returns the new number.
func (c Counter) Increment(ctx context.Context, by int64, options ...KeyOption) (Result[int64], error) {
	return apply[int64](ctx, c.value, increment(by), options)
}

// Reset sets the number to 0.
func (c Counter) Reset(ctx context.Context, options ...KeyOption) (Result[int64], error) {
	return apply[int64](ctx, c.value, operation{"reset", object{}, "value"}, options)
}

// Get returns the number. It fails if the copies of a leaderless counter add up to more than 64 bits.
func (c Counter) Get(ctx context.Context, level ...Level) (Result[int64], error) {
	return fetch(ctx, c.value, c.value.part("whole", level...), func(w struct{ Value int64 }) int64 { return w.Value })
}

// Set has unique members.
type Set struct{ value typedValue }

// Set returns a handle, in a keyspace with values = set. To set a key, use [Keyspace.Put].
func (k *Keyspace) Set(key string) Set { return Set{typedValue{k, key, "set"}} }

// Add returns the number of new members.
func (s Set) Add(ctx context.Context, members []string, options ...KeyOption) (Result[int], error) {
	return apply[int](ctx, s.value, add(members), options)
}

// Remove returns the number of members that existed.
func (s Set) Remove(ctx context.Context, members []string, options ...KeyOption) (Result[int], error) {
	return apply[int](ctx, s.value, remove(members), options)
}

// Has returns whether the set contains a member.
func (s Set) Has(ctx context.Context, member string, level ...Level) (Result[bool], error) {
	r := s.value.part("member", level...).param("member", member)
	return fetch(ctx, s.value, r, func(w struct{ Present bool }) bool { return w.Present })
}

// Get returns all members.
func (s Set) Get(ctx context.Context, level ...Level) (Result[[]string], error) {
	return fetch(ctx, s.value, s.value.part("whole", level...), func(w struct{ Value []wireText }) []string {
		return convert(w.Value, wireText.String)
	})
}

// Map has fields, each with a text, a counter or a set.
type Map struct{ value typedValue }

// Map returns a handle, in a keyspace with values = map.
func (k *Keyspace) Map(key string) Map { return Map{typedValue{k, key, "map"}} }

// Field is a field of a map. Its Kind is "register" for Text, "counter" for Number, or "set" for Members.
type Field struct {
	Kind, Text string
	Number     int64
	Members    []string
}

// Put sets a text, and returns whether the field existed.
func (m Map) Put(ctx context.Context, field, text string, options ...KeyOption) (Result[bool], error) {
	put := operation{"put", object{"field": wireText(field), "value": wireText(text)}, "existed"}
	return apply[bool](ctx, m.value, put, options)
}

// Increment adds to a counter, and returns the new number.
func (m Map) Increment(ctx context.Context, field string, by int64, options ...KeyOption) (Result[int64], error) {
	return apply[int64](ctx, m.value, increment(by).within(field), options)
}

// Add adds to a set, and returns the number of new members.
func (m Map) Add(ctx context.Context, field string, members []string, options ...KeyOption) (Result[int], error) {
	return apply[int](ctx, m.value, add(members).within(field), options)
}

// Remove removes from a set, and returns the number of members that existed.
func (m Map) Remove(ctx context.Context, field string, members []string, options ...KeyOption) (Result[int], error) {
	return apply[int](ctx, m.value, remove(members).within(field), options)
}

// Delete removes a field, and returns 1 if it existed.
func (m Map) Delete(ctx context.Context, field string, options ...KeyOption) (Result[int], error) {
	return apply[int](ctx, m.value, operation{"remove_field", object{"field": wireText(field)}, "removed"}, options)
}

// Get returns all fields.
func (m Map) Get(ctx context.Context, level ...Level) (Result[map[string]Field], error) {
	type wireField struct {
		Field wireText
		Kind  string
		Value json.RawMessage
	}
	var failure error
	result, err := fetch(ctx, m.value, m.value.part("whole", level...), func(w struct{ Value []wireField }) map[string]Field {
		fields := map[string]Field{}
		for _, wire := range w.Value {
			field, err := decodeField(wire.Kind, wire.Value)
			if fields[string(wire.Field)] = field; err != nil {
				failure = undecodable(err, NotApplied)
			}
		}
		return fields
	})
	return result, cmp.Or(err, failure)
}

func decodeField(kind string, value []byte) (field Field, err error) {
	switch field.Kind = kind; kind {
	case "register":
		err = json.Unmarshal(value, (*wireText)(&field.Text))
	case "counter":
		err = json.Unmarshal(value, &field.Number)
	case "set":
		var members []wireText
		err = json.Unmarshal(value, &members)
		field.Members = convert(members, wireText.String)
	}
	return field, err
}

// SortedSet has members in the order of their scores.
type SortedSet struct{ value typedValue }

// SortedSet returns a handle, in a keyspace with values = sorted_set.
func (k *Keyspace) SortedSet(key string) SortedSet {
	return SortedSet{typedValue{k, key, "sorted_set"}}
}

// Scored is a member of a sorted set.
type Scored struct {
	Member string
	Score  float64
}

// ScoreOptions selects a page of a sorted set. The default and maximum of Limit is 1000.
type ScoreOptions struct {
	Min, Max    *float64
	Skip, Limit int
	Descending  bool
	Read        Level
}

// Score sets a member's score.
func (s SortedSet) Score(ctx context.Context, member string, to float64, options ...KeyOption) (Result[float64], error) {
	set := operation{"score", object{"member": wireText(member), "score": to}, "score"}
	return apply[float64](ctx, s.value, set, options)
}

// Increment returns the new score.
func (s SortedSet) Increment(ctx context.Context, member string, by float64, options ...KeyOption) (Result[float64], error) {
	raise := operation{"increment_score", object{"member": wireText(member), "by": by}, "score"}
	return apply[float64](ctx, s.value, raise, options)
}

// Remove returns the number of members that existed.
func (s SortedSet) Remove(ctx context.Context, members []string, options ...KeyOption) (Result[int], error) {
	return apply[int](ctx, s.value, remove(members), options)
}

// Rank returns the number of members before a member, or -1 if it is missing.
func (s SortedSet) Rank(ctx context.Context, member string, level ...Level) (Result[int], error) {
	r := s.value.part("member", level...).param("member", member)
	return fetch(ctx, s.value, r, func(w struct{ Rank *int }) int {
		if w.Rank == nil {
			return -1
		}
		return *w.Rank
	})
}

// Range returns one page of members.
func (s SortedSet) Range(ctx context.Context, o ScoreOptions) (Result[[]Scored], error) {
	r := s.value.part("scores", o.Read).param("descending", o.Descending)
	r.param("skip", o.Skip).param("limit", cmp.Or(o.Limit, 1000))
	if o.Min != nil {
		r.param("min", *o.Min)
	}
	if o.Max != nil {
		r.param("max", *o.Max)
	}
	type wireScore struct {
		Member wireText
		Score  float64
	}
	return fetch(ctx, s.value, r, func(w struct{ Scores []wireScore }) []Scored {
		return convert(w.Scores, func(w wireScore) Scored { return Scored{string(w.Member), w.Score} })
	})
}

// Siblings is a value of a leaderless keyspace that keeps all concurrent writes, until a client replaces them.
type Siblings struct{ value typedValue }

// Siblings returns a handle, in a keyspace with values = siblings.
func (k *Keyspace) Siblings(key string) Siblings { return Siblings{typedValue{k, key, "siblings"}} }

// Concurrent has a key's values, and the token that names them.
type Concurrent struct {
	Values  []string
	Context string
}

// Set replaces the values of the context seen, which may be empty. It returns the new value's context.
func (s Siblings) Set(ctx context.Context, value, seen string, options ...KeyOption) (Result[string], error) {
	set := operation{"set", object{"value": wireText(value)}, "context"}
	if seen != "" {
		set.fields["context"] = seen
	}
	return apply[string](ctx, s.value, set, options)
}

// Unset removes the values of the context seen, and returns the number of remaining values.
func (s Siblings) Unset(ctx context.Context, seen string, options ...KeyOption) (Result[int], error) {
	return apply[int](ctx, s.value, operation{"unset", object{"context": seen}, "siblings"}, options)
}

// Get returns all values.
func (s Siblings) Get(ctx context.Context, level ...Level) (Result[Concurrent], error) {
	type wireSibling struct{ Value wireText }
	type wireSiblings struct {
		Value   []wireSibling
		Context string
	}
	return fetch(ctx, s.value, s.value.part("whole", level...), func(w wireSiblings) Concurrent {
		return Concurrent{convert(w.Value, func(w wireSibling) string { return string(w.Value) }), w.Context}
	})
}
