// Adds a line to a report under a lock. Argument: the line.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"quorate.example/quorate"
)

func addLine(ctx context.Context, office *quorate.Keyspace, line string) error {
	lock, err := office.Lock(ctx, "nightly", quorate.LockOptions{})
	if err != nil {
		return err
	}
	defer lock.Release()
	report, err := lock.Keyspace.Get(ctx, "report")
	if err != nil {
		return err
	}
	if _, err := lock.Keyspace.Put(ctx, "report", fmt.Appendln(report.Value, line)); err != nil {
		return err
	}
	fmt.Println("written with token", lock.Token)
	return nil
}

func main() {
	client, err := quorate.FromEnv()
	if err == nil {
		err = addLine(context.Background(), client.Keyspace("default"), os.Args[1])
	}
	if err != nil {
		log.Fatal(err)
	}
}
