// The table's worker in Go. columns.py describes its arguments and behaviours.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"runtime"
	"time"

	"quorate.example/quorate"
)

const look = 50 * time.Millisecond

var stream, lease, grace, gate = os.Args[1], os.Args[2], os.Args[3], os.Args[4]

func isOpen() bool {
	_, err := os.Stat(gate)
	return err == nil
}

func wait(ctx context.Context) error {
	for !isOpen() {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(look):
		}
	}
	return nil
}

func handle(ctx context.Context, job *quorate.Job) error {
	fmt.Println("begun", string(job.Value), job.Attempt)
	switch string(job.Value) {
	case "raises":
		return errors.New("a bad job")
	case "exits":
		runtime.Goexit()
	case "blocks":
		runtime.LockOSThread()
		for !isOpen() {
			time.Sleep(look)
		}
	case "waits":
		return wait(ctx)
	case "finishes":
		if err := wait(ctx); err != nil {
			return err
		}
		_, err := job.Finish(ctx, quorate.Txn{Then: []quorate.Op{quorate.OpIncrement(stream, 1)}})
		return err
	case "child":
		child := exec.CommandContext(ctx, "sh", "-c", os.Getenv("CHILD"))
		child.Stdout = os.Stdout
		return child.Run()
	}
	return nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	options := quorate.WorkerOptions{
		Lease: must(time.ParseDuration(lease + "ms")), Grace: must(time.ParseDuration(grace + "ms")), Signals: true,
	}
	worker := must(quorate.FromEnv()).Keyspace("default").Group("workers").Worker(stream)
	must(0, worker.Run(context.Background(), handle, options))
}
