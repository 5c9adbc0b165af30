// Keeps one clientv3 client while the members change; see topology_apis.py.
//
// For each line of input, it calls Sync, writes a key, and prints its endpoints. It exits with 1 at the first failure.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"sort"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
)

func must(what string, err error) {
	if err != nil {
		fmt.Printf("FAIL  %s: %v\n", what, err)
		os.Exit(1)
	}
}

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: os.Args[1:], DialTimeout: 10 * time.Second})
	must("connect", err)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		must("sync", client.Sync(ctx))
		_, err = client.Put(ctx, "go/sync", "value")
		must("put", err)
		cancel()
		endpoints := append([]string(nil), client.Endpoints()...)
		sort.Strings(endpoints)
		fmt.Println(strings.Join(endpoints, " "))
	}
}
