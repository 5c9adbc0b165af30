// Package quorateotel connects the Quorate client with OpenTelemetry. It is a module of its own, so that the client has
// no dependencies.
package quorateotel

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"quorate.example/quorate"
)

const parentName, stateName = "traceparent", "tracestate"

type tracer struct{ spans trace.Tracer }

// Tracer returns the value for [quorate.Config.Tracer]. The provider is usually otel.GetTracerProvider().
func Tracer(provider trace.TracerProvider) quorate.Tracer { return tracer{provider.Tracer("quorate")} }

func (tracer) TraceContext(ctx context.Context) quorate.TraceContext {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	return quorate.TraceContext{Parent: carrier[parentName], State: carrier[stateName]}
}

// StartJob begins a span that is a child of the producer's span and links to it, or else begins a trace.
func (t tracer) StartJob(
	ctx context.Context, group string, job *quorate.Job, headers quorate.TraceContext,
) (context.Context, func(error)) {
	carrier := propagation.MapCarrier{parentName: headers.Parent, stateName: headers.State}
	producer := trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), carrier))
	ctx, span := t.spans.Start(trace.ContextWithSpanContext(ctx, producer), "process "+job.Stream,
		trace.WithSpanKind(trace.SpanKindConsumer),
		// An SDK drops a link that is invalid and empty.
		trace.WithLinks(trace.Link{SpanContext: producer}),
		trace.WithAttributes(
			attribute.String("messaging.system", "quorate"),
			attribute.String("messaging.operation.name", "process"),
			attribute.String("messaging.destination.name", job.Stream),
			attribute.String("messaging.consumer.group.name", group),
			attribute.String("messaging.message.id", fmt.Sprintf("%d/%d", job.Partition, job.Offset)),
			attribute.Int("quorate.attempt", job.Attempt),
		))
	return ctx, ending(span)
}

// StartStep begins the span of an attempt of a durable function's step.
func (t tracer) StartStep(ctx context.Context, name string) (context.Context, func(error)) {
	ctx, span := t.spans.Start(ctx, "step "+name)
	return ctx, ending(span)
}

func ending(span trace.Span) func(error) {
	return func(err error) {
		if err != nil {
			span.SetStatus(codes.Error, err.Error())
		}
		span.End()
	}
}
