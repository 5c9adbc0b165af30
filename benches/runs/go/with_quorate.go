// The functions of runs.py with Quorate's Go client. Arguments: the endpoints, and the most callers.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"quorate.example/quorate"
)

var ctx = context.Background()

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

// A step adds one to a number.
type step func(run *quorate.Run, name string, number int) (int, error)

func add(run *quorate.Run, name string, number int) (int, error) {
	return run.Step(name, func(context.Context, quorate.Step) (int, error) { return number + 1, nil })
}

func write(run *quorate.Run, name string, number int) (int, error) {
	return run.Transaction(name, func(tx *quorate.Tx) (int, error) {
		tx.Increment("counter/"+run.ID, 1)
		return number + 1, nil
	})
}

func chain(each step, names ...string) func(*quorate.Run, int) (int, error) {
	return func(run *quorate.Run, number int) (_ int, err error) {
		for _, name := range names {
			if number, err = each(run, name, number); err != nil {
				break
			}
		}
		return number, err
	}
}

func parent(run *quorate.Run, children int) (sum int, err error) {
	started := make([]quorate.Child, children)
	for number := range started {
		if started[number], err = run.Start(strconv.Itoa(number), "one", quorate.NewRun{Input: number}); err != nil {
			return 0, err
		}
	}
	results, err := run.Gather[int]("all", started)
	for _, result := range results {
		sum += result
	}
	return sum, err
}

func call(keyspace *quorate.Keyspace, name, id string, input int) int {
	if name == "counter" {
		return must(strconv.Atoi(string(must(keyspace.Get(ctx, "counter/"+id)).Value)))
	}
	function := keyspace.Function(name)
	must(function.Start(ctx, quorate.NewRun{ID: id, Input: input}))
	return must(function.Result[int](ctx, id))
}

func main() {
	config := quorate.Config{Endpoints: strings.Split(os.Args[1], ","), Timeout: 2 * time.Minute}
	keyspace := must(quorate.New(config)).Keyspace("default")
	options := quorate.WorkerOptions{Concurrency: must(strconv.Atoi(os.Args[2]))}
	for name, body := range map[string]func(*quorate.Run, int) (int, error){
		"one":    chain(add, "a"),
		"three":  chain(add, "a", "b", "c"),
		"writes": chain(write, "a", "b", "c"),
		"parent": parent,
	} {
		function := keyspace.Function(name)
		go func() { log.Fatal("a worker has ended: ", function.Worker().Run(ctx, function.Handler(body), options)) }()
	}
	for {
		var name, prefix string
		var runs, callers, firstInput int
		if _, err := fmt.Scanln(&name, &runs, &callers, &prefix, &firstInput); err != nil {
			return
		}
		results := make([]int, runs)
		var all sync.WaitGroup
		for first := range callers {
			all.Go(func() {
				for at := first; at < runs; at += callers {
					results[at] = call(keyspace, name, fmt.Sprintf("%s-%d", prefix, at), firstInput+at)
				}
			})
		}
		all.Wait()
		fmt.Println(string(must(json.Marshal(results))))
	}
}
