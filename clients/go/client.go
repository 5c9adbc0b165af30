// Package quorate is the client for Quorate's HTTP API.
//
// A call has one deadline for all its attempts: that of its context, or else [Config.Timeout]. The client moves to
// another node after a failure, and gives writes an idempotency key, so that its retries apply nothing twice. Each
// [Error] says whether the operation was applied. Keys are strings of any bytes.
//
// All types are safe for concurrent use, except [Watch]. A [Consumer] is meant for one goroutine.
package quorate

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Config has the settings of a client. Only Endpoints is required.
type Config struct {
	// Endpoints are the addresses of all nodes. With TLS, an address without a scheme uses HTTPS, and
	// http:// is refused beyond loopback.
	Endpoints []string
	// Timeout limits a call whose context has no deadline. The default is 10 s.
	Timeout time.Duration
	// A login is an API token, or a user with a password.
	Token, User, Password string
	// TLS has the authority of the nodes' certificates, and the client's certificate.
	TLS *tls.Config
	// WrapTransport can add tracing or metrics to each attempt. The result must not repeat requests.
	WrapTransport func(http.RoundTripper) http.RoundTripper
	// RetryBudget is 20 percent and a burst of 20 by default.
	RetryBudget *RetryBudget
	// Zone is the zone of this process. Reads prefer its working nodes, unless they go to a shard's leader.
	Zone string
	// Tracer makes requests and records carry their context's span, and gives each job a span.
	Tracer Tracer

	files credentialFiles
}

// Contract has the settings of a keyspace or stream that differ from their defaults, under their names in the manual.
type Contract map[string]any

// Client is a client of one cluster. Share it in the whole process.
type Client struct {
	timeout     time.Duration
	credentials *credentials
	transport   http.RoundTripper
	tracer      Tracer
	nodes       *nodes
	budget      retryBudget
	// A paused keyspace can take only half of the slots.
	slots         slots
	keyspaceSlots perKeyspace[slots]
	turns         perKeyspace[*turns]
	isFollowing   atomic.Bool
	session       Session
	runStarts     sharing[[]StartedRun]
	runWaits      sharing[RunResults]
	// leaderlessUntil maps a keyspace's name to the time until which its writes get no automatic key.
	leaderlessUntil sync.Map
	// keyTTLs maps a keyspace's name to its idempotency_ttl_s, if the client has seen the contract.
	keyTTLs sync.Map
	// wallClock is time.Now, unless a test stands in for a suspended machine.
	wallClock func() time.Time
	lifetime  context.Context
	end       context.CancelCauseFunc
}

// New returns a client. It sends no request.
func New(config Config) (*Client, error) {
	endpoints, err := config.baseURLs()
	if err != nil {
		return nil, err
	}
	if err := checkTime("Timeout", config.Timeout); err != nil {
		return nil, err
	}
	budget := *cmp.Or(config.RetryBudget, &RetryBudget{Percent: 20, Burst: 20})
	if min(budget.Percent, budget.Burst) < 0 {
		return nil, invalid("RetryBudget has a negative number", "pass 0 or more")
	}
	connections := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: firstAttempt}).DialContext,
		TLSClientConfig:     config.TLS.Clone(),
		TLSHandshakeTimeout: 2 * firstAttempt,
		MaxIdleConnsPerHost: 2 * runningMax,
		// A node closes an idle connection after 10 s.
		IdleConnTimeout: 5 * time.Second,
	}
	c := &Client{
		timeout:   cmp.Or(config.Timeout, 10*time.Second),
		transport: connections,
		tracer:    config.Tracer,
		wallClock: time.Now,
		budget:    retryBudget{RetryBudget: budget, tokens: float64(budget.Burst)},
		slots:     make(slots, 2*runningMax),
	}
	c.nodes = newNodes(endpoints, config.Zone, c.probe)
	c.nodes.hasTLS = config.TLS != nil
	if budget != (RetryBudget{}) {
		c.budget.reserve = runningMax
	}
	if c.credentials, err = newCredentials(config, connections); err != nil {
		return nil, err
	}
	if config.WrapTransport != nil {
		c.transport = config.WrapTransport(connections)
	}
	c.lifetime, c.end = context.WithCancelCause(context.Background())
	return c, nil
}

// Close ends all calls, watches, mirrors and renewals. Leases and locks can still be released, or else expire.
func (c *Client) Close() {
	c.end(notApplied(ErrCancelled, "the client is closed", "create a new client"))
	c.credentials.connections().CloseIdleConnections()
}

// Session returns the session, which every request carries and every response advances.
func (c *Client) Session() *Session { return &c.session }

// Keyspace returns a handle. It sends no request.
func (c *Client) Keyspace(name string) *Keyspace { return &Keyspace{client: c, name: name} }

// CreateKeyspace creates a keyspace unless it exists. It fails with [ErrConflict] if that has another contract. A new
// balanced keyspace gets hash = slots, unless the contract names a hash.
func (c *Client) CreateKeyspace(ctx context.Context, name string, contract Contract) (*Keyspace, error) {
	ctx, cancel := withDefaultTimeout(ctx, c.timeout)
	defer cancel()
	keyspace := c.Keyspace(name)
	var wire struct {
		Contract struct {
			KeyTTLSeconds int64 `json:"idempotency_ttl_s"`
		}
	}
	if _, err := keyspace.request(idempotent, "PUT").json(contract).send(ctx, &wire); err != nil {
		return nil, err
	}
	if seconds := wire.Contract.KeyTTLSeconds; seconds > 0 {
		c.keyTTLs.Store(name, time.Duration(seconds)*time.Second)
	}
	return keyspace, nil
}

// DeleteKeyspace deletes a keyspace with all its data. A missing keyspace is no error.
func (c *Client) DeleteKeyspace(ctx context.Context, name string) error {
	_, err := c.Keyspace(name).request(idempotent, "DELETE").send(ctx, nil)
	if err != nil && !errors.Is(err, ErrKeyspaceNotFound) {
		return err
	}
	c.keyTTLs.Delete(name)
	return nil
}

func (c Config) authorization() (string, error) {
	hasUser := c.User != "" || c.Password != ""
	switch {
	case !hasUser && c.Token == "":
		return "", nil
	case !hasUser:
		return "Bearer " + c.Token, checkPrintable("the token", c.Token)
	case c.Token != "" || c.User == "" || c.Password == "" || strings.Contains(c.User, ":"):
		return "", invalid("the login is incomplete or ambiguous",
			"give either a token, or a password and a user without a colon")
	}
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(c.User+":"+c.Password)), nil
}
