// W3C trace context for requests and records.
//
// A repeated request must be equal to the first, although its span differs. An automatic idempotency key therefore ends
// in the traceparent of its records, and a request under the program's own key gives its records none.

package quorate

import (
	"bytes"
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
)

// Tracer connects a client with a library for traces. The module quorate.example/quorate/quorateotel has the one for
// OpenTelemetry.
type Tracer interface {
	// Traceparent returns the W3C header for the context's span, or "" without a span.
	Traceparent(ctx context.Context) string
	// StartJob begins the span of an attempt. The traceparent is that of the job's record, if any, and may be invalid.
	// The function ends the span, with the handler's error.
	StartJob(ctx context.Context, group string, job *Job, traceparent string) (context.Context, func(error))
}

const traceparentName = "traceparent"

var appendingPath = regexp.MustCompile(`^/v1/keyspaces/[^/]+/(txn|streams/[^/]+/(records/batch|delayed/[^/]+))$`)

// trace gives the request, and each record that it appends or delays, the header traceparent. A record keeps its own.
// The result is the end of the request's automatic key.
func (r *request) trace(ctx context.Context) (keySuffix string) {
	var parent string
	// A worker's requests and renewals serve many spans.
	if r.client.tracer != nil && !r.isExempt {
		if parent = r.client.tracer.Traceparent(ctx); parent != "" {
			r.header.Set(traceparentName, parent)
		}
	}
	if strings.HasPrefix(string(r.key), automaticKeyPrefix) {
		_, parent, _ = strings.Cut(string(r.key), ".")
	} else if r.key != "" {
		return ""
	}
	if parent == "" || !appendingPath.MatchString(r.path) {
		return ""
	}
	var document object
	decoder := json.NewDecoder(bytes.NewReader(r.body))
	if decoder.UseNumber(); decoder.Decode(&document) != nil {
		return ""
	}
	name := encode(traceparentName)
	for _, record := range recordsOf(document) {
		headers := listAt(record, "headers")
		if !slices.ContainsFunc(headers, func(header any) bool { return fieldAt(header, "name_base64") == name }) {
			record["headers"], keySuffix = append(headers, object{"name_base64": name, "value": parent}), "."+parent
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

// startSpan returns the context for the job's handler, and the function that ends its span.
func (j *Job) startSpan(ctx context.Context) (context.Context, func(error)) {
	tracer := j.member.group.keyspace.client.tracer
	if tracer == nil {
		return ctx, func(error) {}
	}
	var parent string
	for _, header := range j.Headers {
		if header.Name == traceparentName {
			parent = string(header.Value)
		}
	}
	return tracer.StartJob(ctx, j.member.group.name, j, parent)
}
