// Reads prefer the client's zone, against scripted nodes.

package quorate

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// zoned is a keyspace on nodes that respond with their numbers. The client begins at node 0, which is the leader.
type zoned struct {
	*Keyspace
	t      *testing.T
	nodes  []*node
	isDown [4]atomic.Bool
}

func inZones(t *testing.T, own string, zones ...string) *zoned {
	z := &zoned{t: t}
	var endpoints []string
	for id, zone := range zones {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if z.isDown[id].Load() {
				refuse(ErrUnavailable, "")(w, r)
				return
			}
			if zone != "" {
				w.Header().Set("Quorate-Zone", zone)
			}
			w.Header().Set("Quorate-Leaders", fmt.Sprintf("%d;0;strong", id))
			for _, name := range []string{"Create-Revision", "Mod-Revision", "Version"} {
				w.Header().Set("Quorate-"+name, fmt.Sprint(id))
			}
			ok(fmt.Sprintf(`{"revision":%d}`, id))(w, r)
		}))
		t.Cleanup(server.Close)
		endpoints = append(endpoints, server.URL)
	}
	t.Setenv("QUORATE_ENDPOINTS", strings.Join(endpoints, ","))
	t.Setenv("QUORATE_ZONE", own)
	client := must(FromEnv())
	t.Cleanup(client.Close)
	slices.SortFunc(client.nodes.all, func(a, b *node) int {
		return slices.Index(endpoints, a.endpoint) - slices.Index(endpoints, b.endpoint)
	})
	z.Keyspace, z.nodes = client.Keyspace("a"), slices.Clone(client.nodes.all)
	return z
}

// expectReaders reads once for each expected node.
func (z *zoned) expectReaders(level Level, want string) {
	z.t.Helper()
	var got string
	for range want {
		got += fmt.Sprint(must(z.Get(background, "k", level)).ModRevision)
	}
	if got != want {
		z.t.Fatal(got, want)
	}
}

func TestReadsDiscoverTheirZoneAndLeadersKeepTheirCalls(t *testing.T) {
	for _, level := range []Level{Causal, Bounded(time.Second), Eventual} {
		for zone, want := range map[string]string{"": "00000", "a": "00000", "é": "01222", "x": "01200"} {
			z := inZones(t, zone, "a", "b", "é")
			z.expectReaders(level, want)
			z.expectReaders(Strong, "00")
			z.expectReaders("", "00")
			// No leader of this keyspace is known yet.
			if got := must(z.client.Keyspace("b").Put(background, "k", nil)).Revision; got != 0 {
				t.Fatal(got)
			}
		}
	}
}

func TestNodeWithoutZoneDoesNotEndTheDiscovery(t *testing.T) {
	inZones(t, "b", "", "a", "b").expectReaders(Eventual, "0122")
	inZones(t, "b", "", "", "").expectReaders(Eventual, "01200")
}

func TestReadsLeaveFailedNodesUntilAProbe(t *testing.T) {
	z := inZones(t, "b", "a", "b", "c", "b")
	probed := make(chan bool, 1)
	z.client.nodes.probe = func(failed *node) {
		z.client.probe(failed)
		probed <- true
	}
	postpone := func(failed *node) { failed.probeAt = time.Now().Add(time.Hour) }
	z.expectReaders(Eventual, "011")
	z.isDown[1].Store(true)
	z.expectReaders(Eventual, "2")
	postpone(z.nodes[1])
	z.expectReaders(Eventual, "33")
	z.isDown[3].Store(true)
	z.expectReaders(Eventual, "0")
	postpone(z.nodes[3])
	z.isDown[1].Store(false)
	z.expectReaders(Eventual, "00")
	z.nodes[1].probeAt = time.Time{}
	z.expectReaders(Eventual, "0")
	<-probed
	z.expectReaders(Eventual, "11")
}
