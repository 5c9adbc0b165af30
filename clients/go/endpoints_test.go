// A client with TLS settings sends nothing in clear text to another machine.

package quorate

import (
	"crypto/tls"
	"fmt"
	"net/http/httptest"
	"testing"
)

func TestTLSSettingsChooseHTTPSAndRefuseHTTPBeyondLoopback(t *testing.T) {
	config := Config{TLS: &tls.Config{}, Endpoints: []string{"node.test:1", "http://localhost:1", "http://[::1]:1"}}
	if got := fmt.Sprint(must(config.baseURLs())); got != "[https://node.test:1 http://localhost:1 http://[::1]:1]" {
		t.Fatal(got)
	}
	for _, host := range []string{"node.test", "192.0.2.1", "[2001:db8::1]", "127.0.0.1.test", "localhost.test"} {
		config.Endpoints = []string{"https://node.test:1", "HTTP://" + host + ":1"}
		_, err := New(config)
		expect(t, err, ErrInvalidArgument, NotApplied)
	}
}

func TestListedNodesUseTLSBeyondLoopback(t *testing.T) {
	server := httptest.NewServer(ok(`{"nodes":[{"membership":"voter","http":"node.test:2"},{"membership":"voter","http":"[::1]:2"}]}`))
	defer server.Close()
	client := must(New(Config{Endpoints: []string{server.URL}, TLS: &tls.Config{}}))
	defer client.Close()
	must(0, client.RefreshNodes(background))
	got := convert(client.nodes.all[1:], func(each *node) string { return each.endpoint })
	if fmt.Sprint(got) != "[https://node.test:2 http://[::1]:2]" {
		t.Fatal(got)
	}
}
