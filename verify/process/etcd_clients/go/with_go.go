// Tests an etcd API with Go's clientv3: keys, transactions, watches, leases, locks, elections, software transactional
// memory, users, maintenance. clients.py also builds this file alone with version 3.4 of the client.
//
//	go run . HOST:PORT
//
// Logs in with ETCD_USER and ETCD_PASSWORD, if they are set. Prints each check, and exits with 1 at the first failure.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/namespace"
)

var ctx, _ = context.WithTimeout(context.Background(), 2*time.Minute)

// Checks that other files add.
var further []func(*clientv3.Client)

func check(what string, held bool) {
	if !held {
		fmt.Println("FAIL ", what)
		os.Exit(1)
	}
	fmt.Println("ok   ", what)
}

func must(what string, err error) {
	if err != nil {
		fmt.Printf("FAIL  %s: %v\n", what, err)
		os.Exit(1)
	}
}

func keys(c *clientv3.Client) {
	_, err := c.Put(ctx, "go/a", "1")
	must("put", err)
	put, err := c.Put(ctx, "go/a", "2", clientv3.WithPrevKV())
	must("put", err)
	check("put with the previous value", string(put.PrevKv.Value) == "1")
	for i := 0; i < 5; i++ {
		_, err = c.Put(ctx, fmt.Sprintf("go/many/%d", i), fmt.Sprint(9-i))
		must("put", err)
	}
	got, err := c.Get(ctx, "go/many/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend), clientv3.WithLimit(2))
	must("get", err)
	check("a prefix, sorted and limited", len(got.Kvs) == 2 && got.More && got.Count == 5 && string(got.Kvs[0].Key) == "go/many/4")
	got, err = c.Get(ctx, "go/a", clientv3.WithRev(put.Header.Revision-1))
	must("get", err)
	check("a read at a revision", string(got.Kvs[0].Value) == "1")
	got, err = c.Get(ctx, "go/", clientv3.WithPrefix(), clientv3.WithCountOnly(), clientv3.WithSerializable())
	must("get", err)
	check("a count, serializable", got.Count == 6 && len(got.Kvs) == 0)
	_, err = c.Get(ctx, "go/a", clientv3.WithRev(put.Header.Revision+1000))
	check("a future revision is refused", err == rpctypes.ErrFutureRev)
	_, err = c.Put(ctx, "", "x")
	check("an empty key is refused", err == rpctypes.ErrEmptyKey)
	deleted, err := c.Delete(ctx, "go/many/", clientv3.WithPrefix(), clientv3.WithPrevKV())
	must("delete", err)
	check("delete of a prefix", deleted.Deleted == 5 && len(deleted.PrevKvs) == 5)
	under := namespace.NewKV(c.KV, "go/under/")
	_, err = under.Put(ctx, "x", "1")
	must("put", err)
	got, err = under.Get(ctx, "x")
	must("get", err)
	check("a namespace", string(got.Kvs[0].Key) == "x")
	_, err = c.Compact(ctx, put.Header.Revision)
	must("compact", err)
	_, err = c.Get(ctx, "go/a", clientv3.WithRev(put.Header.Revision-1))
	check("what was compacted is refused", err == rpctypes.ErrCompacted)
}

func transactions(c *clientv3.Client) {
	nested := clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Version("go/nested"), "=", 0)},
		[]clientv3.Op{clientv3.OpPut("go/nested", "1")}, nil)
	done, err := c.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision("go/txn"), "=", 0)).
		Then(clientv3.OpPut("go/txn", "1"), nested, clientv3.OpGet("go/nested")).Else(clientv3.OpGet("go/txn")).Commit()
	must("txn", err)
	check("a transaction with one in it", done.Succeeded && done.Responses[1].GetResponseTxn().Succeeded &&
		len(done.Responses[2].GetResponseRange().Kvs) == 1)
	deep := clientv3.OpPut("go/deep", "1")
	for level := 1; level < 128; level++ {
		deep = clientv3.OpTxn(nil, []clientv3.Op{deep}, nil)
	}
	_, err = c.Txn(ctx).Then(deep).Commit()
	check("128 levels of transactions", err == nil)
	_, err = c.Txn(ctx).Then(clientv3.OpTxn(nil, []clientv3.Op{deep}, nil)).Commit()
	check("129 levels are too many operations", err == rpctypes.ErrTooManyOps)
	done, err = c.Txn(ctx).If(clientv3.Compare(clientv3.Value("go/").WithPrefix(), "<", "0")).Else(clientv3.OpDelete("go/txn")).Commit()
	must("txn", err)
	check("a comparison of a range", !done.Succeeded && done.Responses[0].GetResponseDeleteRange().Deleted == 1)
	_, err = c.Txn(ctx).Then(clientv3.OpPut("go/twice", "1"), clientv3.OpPut("go/twice", "2")).Commit()
	check("a key twice is refused", err == rpctypes.ErrDuplicateKey)
	for i := 0; i < 3; i++ {
		_, err = concurrency.NewSTM(c, func(stm concurrency.STM) error {
			stm.Put("go/stm", stm.Get("go/stm")+"x")
			return nil
		})
		must("stm", err)
	}
	got, err := c.Get(ctx, "go/stm")
	must("get", err)
	check("software transactional memory", string(got.Kvs[0].Value) == "xxx")
}

func watches(c *clientv3.Client) {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	put, err := c.Put(ctx, "go/watched", "1")
	must("put", err)
	events := c.Watch(watching, "go/watched", clientv3.WithRev(put.Header.Revision), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
	check("a watch is created", (<-events).Created)
	_, err = c.Put(ctx, "go/watched", "2")
	must("put", err)
	_, err = c.Delete(ctx, "go/watched")
	must("delete", err)
	var seen []string
	for len(seen) < 3 {
		told, open := <-events
		if !open || told.Err() != nil {
			must("watch", fmt.Errorf("ended: %v", told.Err()))
		}
		for _, event := range told.Events {
			seen = append(seen, fmt.Sprintf("%s %s", event.Type, event.Kv.Value))
		}
	}
	check("a watch from a revision", strings.Join(seen, ",") == "PUT 1,PUT 2,DELETE ")
	must("progress", c.RequestProgress(watching))
	for told := range events {
		if told.IsProgressNotify() {
			break
		}
	}
	check("progress on request", true)
	_, err = c.Put(ctx, "go/compacted", "1")
	must("put", err)
	compact, err := c.Put(ctx, "go/compacted", "2")
	must("put", err)
	_, err = c.Compact(ctx, compact.Header.Revision)
	must("compact", err)
	told := <-c.Watch(ctx, "go/compacted", clientv3.WithRev(1))
	check("a watch of what was compacted is cancelled", told.Canceled && told.CompactRevision == compact.Header.Revision && told.Err() == rpctypes.ErrCompacted)
	resumed := c.Watch(ctx, "go/compacted", clientv3.WithRev(told.CompactRevision))
	_, err = c.Put(ctx, "go/compacted", "3")
	must("put", err)
	next := <-resumed
	check("the revision that it names can be watched", !next.Canceled && len(next.Events) > 0 && next.Events[0].Kv.ModRevision == told.CompactRevision)
}

func leases(c *clientv3.Client) {
	lease, err := c.Grant(ctx, 30)
	must("grant", err)
	_, err = c.Put(ctx, "go/leased", "1", clientv3.WithLease(lease.ID))
	must("put", err)
	left, err := c.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
	must("time to live", err)
	check("a lease knows its keys", left.GrantedTTL == 30 && len(left.Keys) == 1)
	kept, err := c.KeepAliveOnce(ctx, lease.ID)
	must("keep-alive", err)
	check("keep-alive", kept.TTL == 30)
	all, err := c.Leases(ctx)
	must("leases", err)
	check("leases are listed", len(all.Leases) >= 1)
	_, err = c.Revoke(ctx, lease.ID)
	must("revoke", err)
	got, err := c.Get(ctx, "go/leased")
	must("get", err)
	check("revoked, and its key is gone", len(got.Kvs) == 0)
	_, err = c.KeepAliveOnce(ctx, lease.ID)
	check("an unknown lease is refused", err == rpctypes.ErrLeaseNotFound)
	short, err := c.Grant(ctx, 1)
	must("grant", err)
	_, err = c.Put(ctx, "go/short", "1", clientv3.WithLease(short.ID))
	must("put", err)
	ended := <-c.Watch(ctx, "go/short", clientv3.WithFilterPut())
	check("a lease ends by itself, and its key is deleted", len(ended.Events) == 1)
}

func locks(c *clientv3.Client) {
	first, err := concurrency.NewSession(c, concurrency.WithTTL(10))
	must("session", err)
	second, err := concurrency.NewSession(c, concurrency.WithTTL(10))
	must("session", err)
	one, other := concurrency.NewMutex(first, "go/mutex"), concurrency.NewMutex(second, "go/mutex")
	must("lock", one.Lock(ctx))
	brief, stop := context.WithTimeout(ctx, time.Second)
	check("held by one, not by another", other.Lock(brief) == context.DeadlineExceeded)
	stop()
	got := make(chan error)
	go func() { got <- other.Lock(ctx) }()
	must("unlock", one.Unlock(ctx))
	must("lock", <-got)
	check("and by another when released", true)
	must("unlock", other.Unlock(ctx))
	election := concurrency.NewElection(first, "go/election")
	must("campaign", election.Campaign(ctx, "one"))
	observed := concurrency.NewElection(second, "go/election").Observe(ctx)
	check("a leader is observed", string((<-observed).Kvs[0].Value) == "one")
	must("proclaim", election.Proclaim(ctx, "one again"))
	check("what it proclaims too", string((<-observed).Kvs[0].Value) == "one again")
	must("resign", election.Resign(ctx))
	_, err = election.Leader(ctx)
	check("and nobody when it resigned", err == concurrency.ErrElectionNoLeader)
	must("close", first.Close())
	must("close", second.Close())
}

func maintenance(c *clientv3.Client) {
	status, err := c.Status(ctx, c.Endpoints()[0])
	must("status", err)
	check("status", status.Version != "" && status.Leader != 0)
	members, err := c.MemberList(ctx)
	must("members", err)
	check("members", len(members.Members) >= 1)
	alarms, err := c.AlarmList(ctx)
	must("alarms", err)
	check("no alarms", len(alarms.Alarms) == 0)
	hash, err := c.HashKV(ctx, c.Endpoints()[0], 0)
	must("hash", err)
	check("a hash", hash.Header.Revision > 0)
	_, err = c.Defragment(ctx, c.Endpoints()[0])
	must("defragment", err)
	check("defragment", true)
}

func revokedWatch(root, ann *clientv3.Client) {
	_, err := root.RoleGrantPermission(ctx, "go-role", "go/lent", "", clientv3.PermissionType(clientv3.PermRead))
	must("grant", err)
	revoked := ann.Watch(ctx, "go/lent", clientv3.WithCreatedNotify())
	kept := ann.Watch(ctx, "go/open/2", clientv3.WithCreatedNotify())
	check("two watches share a stream", (<-revoked).Created && (<-kept).Created)
	_, err = root.RoleRevokePermission(ctx, "go-role", "go/lent", "")
	must("revoke", err)
	_, err = root.Txn(ctx).Then(clientv3.OpPut("go/lent", "secret"), clientv3.OpPut("go/open/2", "1")).Commit()
	must("txn", err)
	ended := <-revoked
	check("a revoked watch reports the denial", len(ended.Events) == 0 && strings.Contains(fmt.Sprint(ended.Err()), "permission denied"))
	check("the other watch misses nothing", len((<-kept).Events) == 1)
}

func users(c *clientv3.Client, endpoint string) {
	_, err := c.RoleAdd(ctx, "go-role")
	must("role", err)
	_, err = c.RoleGrantPermission(ctx, "go-role", "go/open/", clientv3.GetPrefixRangeEnd("go/open/"), clientv3.PermissionType(clientv3.PermReadWrite))
	must("grant", err)
	_, err = c.UserAdd(ctx, "go-ann", "secret")
	must("user", err)
	_, err = c.UserGrantRole(ctx, "go-ann", "go-role")
	must("grant", err)
	_, err = c.UserAdd(ctx, "go-ann", "secret")
	check("twice is refused", err == rpctypes.ErrUserAlreadyExist)
	_, err = c.UserAdd(ctx, "root", "root")
	must("user", err)
	// etcd 3.4 creates the role itself when authentication is enabled.
	c.RoleAdd(ctx, "root")
	_, err = c.UserGrantRole(ctx, "root", "root")
	must("grant", err)
	_, err = c.AuthEnable(ctx)
	must("enable", err)
	ann, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 30 * time.Second, Username: "go-ann", Password: "secret"})
	must("log in", err)
	_, err = ann.Put(ctx, "go/open/1", "1")
	must("put", err)
	_, err = ann.Put(ctx, "go/closed", "1")
	check("nothing but what is permitted", err == rpctypes.ErrPermissionDenied)
	_, err = clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 30 * time.Second, Username: "go-ann", Password: "wrong"})
	check("a wrong password is refused", err == rpctypes.ErrAuthFailed)
	root, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 30 * time.Second, Username: "root", Password: "root"})
	must("log in", err)
	// In etcd, a watch outlives its permission.
	if os.Getenv("ETCD_IS_QUORATE") != "" {
		revokedWatch(root, ann)
	}
	// If the cluster enforces its own users, only its administrator may open the keyspace to everybody.
	administrator := root
	if c.Username != "" {
		administrator = c
	}
	_, err = administrator.AuthDisable(ctx)
	must("disable", err)
	for _, name := range []string{"go-ann", "root"} {
		_, err = c.UserDelete(ctx, name)
		must("delete", err)
	}
	for _, name := range []string{"go-role", "root"} {
		_, err = c.RoleDelete(ctx, name)
		must("delete", err)
	}
	ann.Close()
	root.Close()
}

func main() {
	endpoint := strings.TrimPrefix(os.Args[1], "http://")
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialTimeout: 30 * time.Second,
		Username: os.Getenv("ETCD_USER"), Password: os.Getenv("ETCD_PASSWORD")})
	must("connect", err)
	keys(c)
	transactions(c)
	watches(c)
	leases(c)
	locks(c)
	maintenance(c)
	for _, checks := range further {
		checks(c)
	}
	users(c, endpoint)
	must("close", c.Close())
}
