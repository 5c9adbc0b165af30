// The present login and certificates of a client, whose files can change.

package quorate

import (
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const renewEvery = time.Second

// login is the header Authorization, with the number of renewals of any file.
type login struct {
	authorization string
	renewals      int
}

type credentials struct {
	// first is the transport that Config.WrapTransport has seen. It passes HTTPS requests on to renewed, if that is set.
	first   *http.Transport
	renewed atomic.Pointer[http.Transport]

	mu      sync.Mutex
	config  Config
	login   login
	renewAt time.Time
}

func newCredentials(config Config, connections *http.Transport) (*credentials, error) {
	authorization, err := config.authorization()
	config.files.dropReplaced(config)
	c := &credentials{first: connections, config: config, login: login{authorization: authorization}}
	if config.files.authority.path+config.files.certificate.path != "" {
		connections.RegisterProtocol("https", c)
	}
	return c, err
}

func (c *credentials) RoundTrip(r *http.Request) (*http.Response, error) {
	if renewed := c.renewed.Load(); renewed != nil {
		return renewed.RoundTrip(r)
	}
	return nil, http.ErrSkipAltProtocol
}

func (c *credentials) connections() *http.Transport {
	if renewed := c.renewed.Load(); renewed != nil {
		return renewed
	}
	return c.first
}

// current keeps the last good values while a file is missing, empty, or does not match the others.
func (c *credentials) current(isUrgent bool) login {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); isUrgent || now.After(c.renewAt) {
		c.renewAt = now.Add(renewEvery)
		c.renewLogin()
		c.renewTLS()
	}
	return c.login
}

// isOutdated returns whether a node has rejected a login that has a successor.
func (c *credentials) isOutdated(used login, e *Error) bool {
	return e.Code == ErrUnauthenticated && c.current(true) != used
}

func (c *credentials) renewLogin() {
	next := c.config
	if next.readLogin() != nil {
		return
	}
	if authorization, err := next.authorization(); err == nil && authorization != c.login.authorization {
		c.config, c.login = next, login{authorization, c.login.renewals + 1}
	}
}

func (c *credentials) renewTLS() {
	files := c.config.files
	if files.readTLS() != nil || files == c.config.files {
		return
	}
	old := c.connections()
	next := old.Clone()
	files.applyTLS(next.TLSClientConfig, c.config.files)
	c.renewed.Store(next)
	old.CloseIdleConnections()
	c.config.files = files
	c.login.renewals++
}
