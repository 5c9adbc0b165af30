// Checks of the features that version 3.4 of the client lacks.

package main

import (
	"fmt"
	"time"

	"go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
)

func init() {
	further = append(further, streamedLists, apiServer, discovery)
}

func streamedLists(c *clientv3.Client) {
	for batch := range 12 {
		var puts []clientv3.Op
		for number := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("go/pods/%02d-%02d", batch, number), "pod"))
		}
		_, err := c.Txn(ctx).Then(puts...).Commit()
		must("txn", err)
	}
	for limit, keys := range map[int64]int{0: 1200, 1100: 1100} {
		stream, err := c.GetStream(ctx, "go/pods/", clientv3.WithPrefix(), clientv3.WithLimit(limit))
		must("stream", err)
		got, err := clientv3.GetStreamToGetResponse(stream)
		must("stream", err)
		check("a streamed list", len(got.Kvs) == keys && got.Count == 1200 && got.More == (limit > 0))
	}
}

// apiServer makes the calls of Kubernetes' API server, with two addresses and the check of the cluster's version.
func apiServer(c *clientv3.Client) {
	k, err := kubernetes.New(clientv3.Config{Endpoints: append(c.Endpoints(), c.Endpoints()...), RejectOldCluster: true,
		DialTimeout: 30 * time.Second, Username: c.Username, Password: c.Password})
	must("connect", err)
	defer k.Close()
	created, err := k.OptimisticPut(ctx, "go/objects/a", []byte("1"), 0, kubernetes.PutOptions{})
	must("create", err)
	again, err := k.OptimisticPut(ctx, "go/objects/a", []byte("2"), 0, kubernetes.PutOptions{GetOnFailure: true})
	must("create", err)
	check("an object is created once", created.Succeeded && !again.Succeeded && string(again.KV.Value) == "1")
	deleted, err := k.OptimisticDelete(ctx, "go/objects/a", created.Revision, kubernetes.DeleteOptions{})
	must("delete", err)
	listed, err := k.List(ctx, "go/objects/", kubernetes.ListOptions{Revision: created.Revision, Limit: 10})
	must("list", err)
	check("a deleted object is listed at its revision", deleted.Succeeded && listed.Count == 1)
}

func discovery(c *clientv3.Client) {
	manager, err := endpoints.NewManager(c, "go/service")
	must("manager", err)
	updates, err := manager.NewWatchChannel(ctx)
	must("watch", err)
	lease, err := c.Grant(ctx, 60)
	must("grant", err)
	must("add", manager.AddEndpoint(ctx, "go/service/a", endpoints.Endpoint{Addr: "a"}, clientv3.WithLease(lease.ID)))
	check("a service is announced", (<-updates)[0].Endpoint.Addr == "a")
	_, err = c.Revoke(ctx, lease.ID)
	must("revoke", err)
	check("and withdrawn with its lease", (<-updates)[0].Op == endpoints.Delete)
}
