// Adds each order's amount to the revenue once.
package main

import (
	"context"
	"log"
	"strconv"

	"quorate.example/quorate"
)

func bill(ctx context.Context, shop *quorate.Keyspace) error {
	billing := shop.Consumer(quorate.ConsumerOptions{Group: "billing", Stream: "orders"})
	for {
		delivery, err := billing.Poll(ctx, 0)
		if err != nil || delivery == nil {
			return err
		}
		var total int64
		for _, record := range delivery.Records {
			amount, err := strconv.ParseInt(string(record.Value), 10, 64)
			if err != nil {
				return err
			}
			total += amount
		}
		add := quorate.Txn{Then: []quorate.Op{quorate.OpIncrement("revenue", total)}}
		if _, err := billing.Transact(ctx, delivery, add); err != nil {
			return err
		}
	}
}

func main() {
	client, err := quorate.FromEnv()
	if err == nil {
		err = bill(context.Background(), client.Keyspace("default"))
	}
	if err != nil {
		log.Fatal(err)
	}
}
