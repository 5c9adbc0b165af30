// Charges an order with a generated client. Arguments: endpoint, the balance's revision, fencing token, API token.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"

	"./quorate"
)

func main() {
	config := quorate.NewConfiguration()
	config.Servers = quorate.ServerConfigurations{{URL: os.Args[1]}}
	ctx := context.Background()
	if len(os.Args) > 4 {
		ctx = context.WithValue(ctx, quorate.ContextAccessToken, os.Args[4])
	}
	api := quorate.NewAPIClient(config).DefaultAPI
	revision, err := strconv.ParseInt(os.Args[2], 10, 64)
	if err != nil {
		log.Fatal(err)
	}

	balance, paid, amount := "balance", "paid", "30"
	unchanged := quorate.TxnCompareAnyOf{Key: &balance, Target: "mod_revision", Result: "equal", Value: revision}
	covered := quorate.TxnCompareAnyOf10{Key: &balance, Target: "number", Result: "greater", Value: 29}
	charge := quorate.NewNullableTxnOpOneOf1Increment(&quorate.TxnOpOneOf1Increment{Key: &balance, By: -30})
	record := quorate.NewNullableTxnOpOneOfPut(&quorate.TxnOpOneOfPut{Key: &paid, Value: &amount})
	payment := quorate.Txn{
		Compares: []quorate.TxnCompare{{TxnCompareAnyOf: &unchanged}, {TxnCompareAnyOf10: &covered}},
		Then: []quorate.TxnOp{
			{TxnOpOneOf1: quorate.NewTxnOpOneOf1(*charge)},
			{TxnOpOneOf: quorate.NewTxnOpOneOf(*record)},
		},
	}
	request := api.RunTransaction(ctx, "default").QuorateFence(os.Args[3]).Txn(payment)
	done, _, err := request.IdempotencyKey("order-17").Execute()

	var rejected *quorate.GenericOpenAPIError
	if errors.As(err, &rejected) {
		if problem, ok := rejected.Model().(quorate.Problem); ok {
			fmt.Println(problem.Code, problem.Applied)
			return
		}
	}
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(done.Responses[0].TxnResponseOneOf1.Increment.Value, done.Receipt.Deduplicated)
}
