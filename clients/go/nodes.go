// The choice of a node: the leader of a call's shard if it is known, and never a node that has failed while others work.

package quorate

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	hashSlots = 16384
	// routesMax limits the keyspaces whose leaders are kept.
	routesMax    = 256
	probeEvery   = 5 * time.Second
	probeLimit   = time.Second
	exploreEvery = 30 * time.Second
	followMin    = 100 * time.Millisecond
)

type health int

const (
	working health = iota
	refusing
	silent
)

// distance orders nodes by their zones, for reads.
type distance int

const (
	sameZone distance = iota - 1
	// A node that has not responded yet gets a read, so that its zone is discovered.
	unknownZone
	noZone
	otherZone
)

type node struct {
	endpoint string

	// The mutex of nodes guards the other fields. id is the number in the node's last Quorate-Leaders.
	id       string
	distance distance
	// Time alone heals nothing, since a program may call rarely.
	health             health
	probeAt, exploreAt time.Time
	// An endpoint that the cluster has never listed may be a load balancer, and stays in use.
	wasListed bool
}

// failures counts the failures of one call at each node.
type failures map[*node]int

type route struct {
	leaders []string
	level   string
}

type nodes struct {
	scheme string
	// hasTLS means that a listed node beyond loopback uses HTTPS, whatever the scheme of the named endpoints is.
	hasTLS bool
	// named has the endpoints that the program gave.
	named []string
	// zone is the client's zone, if it has one.
	zone string
	// probe checks a failed node.
	probe func(*node)

	mu sync.Mutex
	// all is in the order of the last failures.
	all    []*node
	routes map[string]route
}

func newNodes(endpoints []string, zone string, probe func(*node)) *nodes {
	n, first := &nodes{scheme: "http://", zone: zone, probe: probe, routes: map[string]route{}}, rand.N(len(endpoints))
	n.named = slices.Clone(endpoints)
	for _, endpoint := range slices.Concat(endpoints[first:], endpoints[:first]) {
		n.all = append(n.all, &node{endpoint: endpoint})
		if strings.HasPrefix(endpoint, "https://") {
			n.scheme = "https://"
		}
	}
	return n
}

func (n *nodes) count() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.all)
}

// pick prefers a node that the call has not tried, then a node that responds, and then the oldest failure.
func (n *nodes) pick(tried failures) *node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.MinFunc(n.all, func(a, b *node) int { return cmp.Or(tried[a]-tried[b], int(a.health-b.health)) })
}

// near returns a working node for a read that may be in the client's zone, or nil. It probes such nodes that have failed.
func (n *nodes) near(r *request, tried failures) *node {
	if n.zone == "" || r.kind != read {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var best *node
	for _, each := range n.all {
		switch {
		case each.distance == otherZone || tried[each] > 0:
		case each.health != working:
			n.probeIfDue(each)
		case best == nil || each.distance < best.distance:
			best = each
		}
	}
	return best
}

// probeIfDue needs the mutex.
func (n *nodes) probeIfDue(failed *node) {
	if now := time.Now(); now.After(failed.probeAt) {
		failed.probeAt = now.Add(probeEvery)
		go n.probe(failed)
	}
}

func (n *nodes) avoid(failed *node, isSilent bool, tried failures) {
	n.mu.Lock()
	defer n.mu.Unlock()
	tried[failed]++
	failed.health, failed.probeAt = refusing, time.Now().Add(probeEvery)
	if isSilent {
		failed.health = silent
	}
	if at := slices.Index(n.all, failed); at >= 0 {
		n.all = append(slices.Delete(n.all, at, at+1), failed)
	}
}

// learn takes a response. Only keyspaces with hash = slots send Quorate-Leaders, such as 1;0,2,,1;strong.
func (n *nodes) learn(from *node, keyspace string, response *http.Response) {
	n.mu.Lock()
	defer n.mu.Unlock()
	from.health = min(from.health, refusing)
	if response.StatusCode < 500 {
		from.health = working
	}
	switch zone := response.Header.Get("Quorate-Zone"); zone {
	case "":
		// A proxy's error names no zone, and so erases none.
		from.distance = cmp.Or(from.distance, noZone)
	case n.zone:
		from.distance = sameZone
	default:
		from.distance = otherZone
	}
	if parts := strings.Split(response.Header.Get("Quorate-Leaders"), ";"); len(parts) >= 3 {
		if len(n.routes) > routesMax {
			clear(n.routes)
		}
		from.id, n.routes[keyspace] = parts[0], route{strings.Split(parts[1], ","), parts[2]}
	}
}

// leader returns the working leader of a request's shard, or nil. For a repeatable request, a node whose number is
// unknown can stand in.
func (n *nodes) leader(r *request) *node {
	n.mu.Lock()
	defer n.mu.Unlock()
	route, ok := n.routes[r.keyspace]
	if !ok || r.routingKey == "" || r.kind == read && Level(cmp.Or(r.query.Get("read"), route.level)) != Strong {
		return nil
	}
	id, now := route.leaders[slotOf(r.routingKey)*len(route.leaders)/hashSlots], time.Now()
	if id == "" {
		return nil
	}
	if at := slices.IndexFunc(n.all, func(each *node) bool { return each.id == id && each.health == working }); at >= 0 {
		return n.all[at]
	}
	for _, each := range n.all {
		switch {
		case each.health != working:
			n.probeIfDue(each)
		case each.id == "" && r.isRepeatable() && now.After(each.exploreAt):
			each.exploreAt = now.Add(exploreEvery)
			return each
		}
	}
	return nil
}

// follow takes the endpoints that the cluster lists.
func (n *nodes) follow(listed []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.all = slices.DeleteFunc(n.all, func(each *node) bool { return each.wasListed && !slices.Contains(listed, each.endpoint) })
	for _, endpoint := range listed {
		if at := slices.IndexFunc(n.all, func(each *node) bool { return each.endpoint == endpoint }); at >= 0 {
			n.all[at].wasListed = true
		} else {
			n.all = append(n.all, &node{endpoint: endpoint, wasListed: true})
		}
	}
}

// slotOf returns a key's slot in Redis Cluster: CRC-16/XMODEM of the key, or of its {tag}.
func slotOf(key string) int {
	_, rest, _ := strings.Cut(key, "{")
	if tag, _, isClosed := strings.Cut(rest, "}"); isClosed && tag != "" {
		key = tag
	}
	var crc uint16
	for _, b := range []byte(key) {
		crc ^= uint16(b) << 8
		for range 8 {
			crc = (crc << 1) ^ (crc>>15)*0x1021
		}
	}
	return int(crc) % hashSlots
}

func (c *Client) probe(failed *node) {
	ctx, cancel := context.WithTimeout(c.lifetime, probeLimit)
	defer cancel()
	outgoing, err := http.NewRequestWithContext(ctx, "GET", failed.endpoint+"/readyz", nil)
	if err != nil {
		return
	}
	if response, err := c.transport.RoundTrip(outgoing); err == nil {
		response.Body.Close()
		c.nodes.learn(failed, "", response)
	}
}

// RefreshNodes reads the cluster's nodes, and adds the voters and data nodes to the endpoints. Calls then bypass a
// proxy. These addresses get the login, and use TLS if any named endpoint does. Nodes that have left are dropped.
// A standby node gets calls only if it is a named endpoint, or in the client's zone.
func (c *Client) RefreshNodes(ctx context.Context) error {
	var wire struct {
		Nodes []struct {
			Node                   int
			Membership, HTTP, Zone string
			Changing               bool
		}
		DataNodes    []int `json:"data_nodes"`
		StandbyNodes []int `json:"standby_nodes"`
		DemotedNodes []int `json:"demoted_nodes"`
	}
	if _, err := c.request(read, "GET", "/v1/nodes").param("read", Strong).send(ctx, &wire); err != nil {
		return err
	}
	var listed []string
	for _, each := range wire.Nodes {
		endpoint, isNear := c.nodes.scheme+each.HTTP, each.Zone != "" && each.Zone == c.nodes.zone
		if c.nodes.hasTLS && isExposed(endpoint) {
			endpoint = "https://" + each.HTTP
		}
		// A voter that a switch demotes counts as a standby node, since a promotion may need it next.
		isDemoted := slices.Contains(wire.DemotedNodes, each.Node)
		standsBy := isDemoted || slices.Contains(wire.StandbyNodes, each.Node)
		if standsBy && !isNear && !slices.Contains(c.nodes.named, endpoint) {
			continue
		}
		hasData := each.Membership == "learner" && slices.Contains(wire.DataNodes, each.Node) && !each.Changing
		// A node that listens on all addresses may not know its host.
		host, _, err := net.SplitHostPort(each.HTTP)
		if (each.Membership == "voter" || hasData || isDemoted) && err == nil && !net.ParseIP(host).IsUnspecified() {
			listed = append(listed, endpoint)
		}
	}
	if len(listed) > 0 {
		c.nodes.follow(listed)
	}
	return nil
}

// FollowNodes calls [Client.RefreshNodes] now, and then at this interval until the client is closed. Zero means 10 s.
// The context and the error belong to the first refresh. A failed refresh keeps the known nodes.
func (c *Client) FollowNodes(ctx context.Context, every time.Duration) error {
	if err := checkTime("the interval", every); err != nil {
		return err
	}
	if !c.isFollowing.Swap(true) {
		go func() {
			for sleep(c.lifetime, max(followMin, cmp.Or(every, 10*time.Second))) {
				_ = c.RefreshNodes(c.lifetime)
			}
		}()
	}
	return c.RefreshNodes(ctx)
}
