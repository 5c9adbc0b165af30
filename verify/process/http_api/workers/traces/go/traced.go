// The traced program in Go. traces.py describes it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"time"

	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"quorate.example/quorate"
	"quorate.example/quorate/quorateotel"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func record(value string) quorate.NewRecord { return quorate.NewRecord{Value: []byte(value)} }

func pack(run *quorate.Run, number int) (int, error) {
	return run.Step("pack", func(context.Context, quorate.Step) (int, error) { return number + 1, nil })
}

func main() {
	name, key, background := os.Args[1], quorate.IdempotencyKey(os.Args[2]), context.Background()
	spans := tracetest.NewSpanRecorder()
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(spans))
	config := must(quorate.ConfigFromEnv())
	config.Tracer = quorateotel.Tracer(provider)
	shop := must(quorate.New(config)).Keyspace("default")
	stream, order := shop.Stream(name), shop.Function("order")

	caller := propagation.MapCarrier{"traceparent": os.Getenv("TRACEPARENT"), "tracestate": os.Getenv("TRACESTATE")}
	ctx, checkout := provider.Tracer("shop").Start(propagation.TraceContext{}.Extract(background, caller), "checkout")
	must(stream.Append(ctx, []quorate.NewRecord{record("append")}))
	must(shop.Transact(ctx, quorate.Txn{Then: []quorate.Op{quorate.OpAppend(name, record("transaction"))}}))
	must(stream.PutDelayed(ctx, "later", record("delayed").WithDelay(time.Hour), quorate.ReplaceWaiting))
	must(stream.Append(ctx, []quorate.NewRecord{record("own key")}, quorate.IdempotencyKey(name)))
	must(stream.Append(ctx, []quorate.NewRecord{record("automatic key")}, key))
	must(order.Start(ctx, quorate.NewRun{ID: "17", Input: 1}))
	checkout.End()
	must(stream.Append(background, []quorate.NewRecord{record("own key")}, quorate.IdempotencyKey(name)))
	must(stream.Append(background, []quorate.NewRecord{record("automatic key")}, key))

	must(0, shop.Group("workers").Worker(name).Run(background, func(ctx context.Context, job *quorate.Job) error {
		if string(job.Value) == "own key" {
			return errors.New("a bad job")
		}
		_, err := job.Finish(ctx, quorate.Txn{Then: []quorate.Op{quorate.OpIncrement(name, 1)}})
		return err
	}, quorate.WorkerOptions{UntilIdle: true}))
	must(0, order.Worker().Run(background, order.Handler(pack), quorate.WorkerOptions{UntilIdle: true}))

	for _, span := range spans.Ended() {
		links, parent := []string{}, ""
		for _, link := range span.Links() {
			links = append(links, link.SpanContext.SpanID().String())
		}
		if span.Parent().IsValid() {
			parent = span.Parent().SpanID().String()
		}
		own := span.SpanContext()
		failed := span.Status().Description != ""
		fields := []any{span.Name(), own.TraceID(), own.SpanID(), parent, links, failed, own.TraceState()}
		must(0, json.NewEncoder(os.Stdout).Encode(fields))
	}
}
