// Charges an order once. Arguments: order, account, amount.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"quorate.example/quorate"
)

func charge(ctx context.Context, bank *quorate.Keyspace, order, account string, amount int64) (isPaid bool, err error) {
	if amount <= 0 {
		return false, nil
	}
	funds, paid := "balance/"+account, "paid/"+order
	done, err := bank.Transact(ctx, quorate.Txn{
		When: []quorate.Compare{quorate.Absent(paid), quorate.AtLeast(funds, amount)},
		Then: []quorate.Op{quorate.OpIncrement(funds, -amount), quorate.OpPut(paid, fmt.Append(nil, amount))},
	})
	if err != nil || done.Succeeded {
		return done.Succeeded, err
	}
	record, err := bank.Get(ctx, paid)
	return record.Exists, err
}

func main() {
	client, err := quorate.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	amount, err := strconv.ParseInt(os.Args[3], 10, 64)
	if err != nil {
		log.Fatal(err)
	}
	switch isPaid, err := charge(context.Background(), client.Keyspace("default"), os.Args[1], os.Args[2], amount); {
	case err != nil:
		log.Fatal(err)
	case isPaid:
		fmt.Println("paid")
	default:
		fmt.Println("declined")
	}
}
