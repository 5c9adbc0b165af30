// W3C trace context for requests and records.
//
// A repeated request must be equal to the first, although its span differs. An automatic idempotency key therefore ends
// in the trace context of its records, and a request under the program's own key gives its records none.

package quorate

import (
	"bytes"
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
)

// TraceContext has the values of the W3C headers traceparent and tracestate. Either may be empty.
type TraceContext struct{ Parent, State string }

// Tracer connects a client with a library for traces. The module quorate.example/quorate/quorateotel has the one for
// OpenTelemetry.
type Tracer interface {
	// TraceContext returns the headers for the context's span, or the zero value without a span.
	TraceContext(ctx context.Context) TraceContext
	// StartJob begins the span of an attempt. The producer's headers are those of the job's record, and may be invalid.
	// The function ends the span, with the handler's error.
	StartJob(ctx context.Context, group string, job *Job, producer TraceContext) (context.Context, func(error))
}

// StepTracer is a [Tracer] that also gives each attempt of a durable function's step a span.
type StepTracer interface {
	Tracer
	// StartStep begins a child of the job's span. The function ends the span, with the attempt's error.
	StartStep(ctx context.Context, name string) (context.Context, func(error))
}

const (
	traceparentName, tracestateName = "traceparent", "tracestate"
	// tracestateBytesMax is the room that an automatic key has left.
	tracestateBytesMax = 160
)

var appendingPath = regexp.MustCompile(`^/v1/keyspaces/[^/]+/(txn|streams/[^/]+/(records/batch|delayed/[^/]+))$`)

// trace gives the request, and each record that it appends or delays, the header traceparent. A record keeps its own,
// or else gets the tracestate too. A started run gets its parent. The result is the end of the request's automatic key.
func (r *request) trace(ctx context.Context) (keySuffix string) {
	var span TraceContext
	// A worker's requests and renewals serve many spans.
	if r.client.tracer != nil && !r.isExempt {
		if span = r.client.tracer.TraceContext(ctx); span.Parent != "" {
			r.header.Set(traceparentName, span.Parent)
		}
		if len(span.State) > tracestateBytesMax {
			span.State = span.State[:max(0, strings.LastIndexByte(span.State[:tracestateBytesMax+1], ','))]
		}
	}
	if strings.HasPrefix(string(r.key), automaticKeyPrefix) {
		_, carried, _ := strings.Cut(string(r.key), ".")
		span.Parent, span.State, _ = strings.Cut(carried, ".")
	} else if r.key != "" {
		return ""
	}
	if span.Parent == "" || !appendingPath.MatchString(r.path) {
		return ""
	}
	var document object
	decoder := json.NewDecoder(bytes.NewReader(r.body))
	if decoder.UseNumber(); decoder.Decode(&document) != nil {
		return ""
	}
	name, suffix := encode(traceparentName), "."+span.Parent
	added := []any{object{"name_base64": name, "value": span.Parent}}
	if span.State != "" {
		added, suffix = append(added, object{"name_base64": encode(tracestateName), "value": span.State}), suffix+"."+span.State
	}
	for _, record := range recordsOf(document) {
		headers := listAt(record, "headers")
		if !slices.ContainsFunc(headers, func(header any) bool { return fieldAt(header, "name_base64") == name }) {
			record["headers"], keySuffix = append(headers, added...), suffix
		}
	}
	for _, op := range slices.Concat(listAt(document, "then"), listAt(document, "else")) {
		if run, ok := fieldAt(fieldAt(op, "start"), "run").(object); ok {
			run[traceparentName], keySuffix = span.Parent, suffix
		}
	}
	if keySuffix != "" {
		r.body, _ = json.Marshal(document)
	}
	return keySuffix
}

func recordsOf(document object) (records []object) {
	candidates := append(listAt(document, "records"), document["record"])
	for _, op := range slices.Concat(listAt(document, "then"), listAt(document, "else")) {
		candidates = append(candidates, fieldAt(op, "append"), fieldAt(fieldAt(op, "put_delayed"), "record"))
	}
	for _, candidate := range candidates {
		if record, ok := candidate.(object); ok {
			records = append(records, record)
		}
	}
	return records
}

func fieldAt(value any, name string) any {
	fields, _ := value.(object)
	return fields[name]
}

func listAt(value any, name string) []any {
	list, _ := fieldAt(value, name).([]any)
	return list
}

// startStep returns the context for a step's code, and the function that ends its span.
func (c *Client) startStep(ctx context.Context, name string) (context.Context, func(error)) {
	if tracer, ok := c.tracer.(StepTracer); ok {
		return tracer.StartStep(ctx, name)
	}
	return ctx, func(error) {}
}

// startSpan returns the context for the job's handler, and the function that ends its span.
func (j *Job) startSpan(ctx context.Context) (context.Context, func(error)) {
	tracer := j.member.group.keyspace.client.tracer
	if tracer == nil {
		return ctx, func(error) {}
	}
	var producer TraceContext
	for _, header := range j.Headers {
		switch header.Name {
		case traceparentName:
			producer.Parent = string(header.Value)
		case tracestateName:
			producer.State = string(header.Value)
		}
	}
	return tracer.StartJob(ctx, j.member.group.name, j, producer)
}
