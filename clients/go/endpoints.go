// The addresses of nodes. A client with TLS settings sends nothing in clear text to another machine.

package quorate

import (
	"fmt"
	"net/netip"
	"net/url"
	"strings"
)

func (c Config) baseURLs() ([]string, error) {
	const advice = "write each endpoint as http://HOST:PORT or https://HOST:PORT"
	if len(c.Endpoints) == 0 {
		return nil, invalid("there is no endpoint", advice)
	}
	scheme := "http://"
	if c.TLS != nil {
		scheme = "https://"
	}
	var bases []string
	for index, endpoint := range c.Endpoints {
		if endpoint = strings.TrimSpace(endpoint); !strings.Contains(endpoint, "://") {
			endpoint = scheme + endpoint
		}
		u, err := url.Parse(endpoint)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" {
			return nil, invalid(fmt.Sprintf("endpoint %d is malformed", index), advice)
		}
		if c.TLS != nil && isExposed(endpoint) {
			return nil, invalid("the client has TLS settings, but http://"+u.Host+" uses no TLS", "write https://, or remove the settings")
		}
		bases = append(bases, u.Scheme+"://"+u.Host+strings.TrimSuffix(u.EscapedPath(), "/"))
	}
	return bases, nil
}

// isExposed returns whether a request to this URL leaves the machine in clear text.
func isExposed(endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" {
		return false
	}
	address, _ := netip.ParseAddr(u.Hostname())
	return !address.IsLoopback() && !strings.EqualFold(u.Hostname(), "localhost")
}
