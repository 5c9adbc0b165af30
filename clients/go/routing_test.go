// The choice of nodes, long sessions and renewed certificates, against scripted nodes.

package quorate

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestCallsGoToWorkingLeadersAndFollowNodesOnRequest(t *testing.T) {
	var addresses [2]string
	var isDown atomic.Bool
	for id := range addresses {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if id == 1 && isDown.Load() {
				lose(w, r)
			}
			w.Header().Set("Quorate-Leaders", fmt.Sprintf("%d;0,1;strong", id))
			ok(fmt.Sprintf(`{"revision":%d,"nodes":[{"membership":"voter","http":%q}]}`, id, addresses[1]))(w, r)
		}))
		defer server.Close()
		addresses[id] = server.Listener.Addr().String()
	}
	client := must(New(Config{Endpoints: addresses[:1]}))
	defer client.Close()
	expectNodes := func(want string) {
		t.Helper()
		// The slots of foo and bar are 12182 and 5061.
		got := convert([]string{"foo", "bar", "bar{foo}"}, func(key string) int64 {
			return must(client.Keyspace("a").Put(background, key, nil)).Revision
		})
		if fmt.Sprint(got) != want {
			t.Fatal(got, want)
		}
	}
	expectNodes("[0 0 0]")
	must(0, client.FollowNodes(background, time.Hour))
	expectNodes("[1 0 1]")
	isDown.Store(true)
	expectNodes("[0 0 0]")
	isDown.Store(false)
	expectNodes("[0 0 0]")
	client.probe(client.nodes.all[1])
	expectNodes("[1 0 1]")
}

func TestStandbyNodesAreUsedOnlyIfNamedOrNear(t *testing.T) {
	server := httptest.NewServer(ok(`{"data_nodes":[1,2,3],"standby_nodes":[1,2,3],"demoted_nodes":[4,5],"nodes":[
		{"node":0,"membership":"voter","http":"127.0.0.1:1"},
		{"node":1,"membership":"learner","http":"127.0.0.1:2","zone":"near"},
		{"node":2,"membership":"learner","http":"127.0.0.1:3","zone":"far"},
		{"node":3,"membership":"learner","http":"127.0.0.1:4"},
		{"node":4,"membership":"leaving","changing":true,"http":"127.0.0.1:5"},
		{"node":5,"membership":"leaving","changing":true,"http":"127.0.0.1:6"}]}`))
	defer server.Close()
	client := must(New(Config{Endpoints: []string{server.URL}, Zone: "near"}))
	defer client.Close()
	client.nodes.named = append(client.nodes.named, "http://127.0.0.1:4", "http://127.0.0.1:5")
	must(0, client.RefreshNodes(background))
	got := convert(client.nodes.all[1:], func(each *node) string { return each.endpoint })
	if fmt.Sprint(got) != "[http://127.0.0.1:1 http://127.0.0.1:2 http://127.0.0.1:4 http://127.0.0.1:5]" {
		t.Fatal(got)
	}
}

func TestLongSessionIsSplit(t *testing.T) {
	k, requests := scripted(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(changesHeader, "body")
		ok(":1:0,2:5;7=;8=1:2@9.00000\n"+`{"succeeded":true}`)(w, r)
	})
	var rest string
	for group := range 1024 {
		rest += fmt.Sprintf(",%d:1000", 100+group)
	}
	sent, want := "1:9,2:9"+rest+";7=0:1;8=0:1;9=0:1", "2:5"+rest+";8=1:2;9=0:1@9.00000"
	k.client.session.Join(sent)
	if got := must(k.Transact(background, Txn{})); !got.Succeeded || got.Receipt.Session != want || k.client.session.Token() != want {
		t.Fatal(got)
	}
	pieces := convert([]string{"", "-2", "-3"}, func(s string) string { return requests()[0].Header.Get(sessionHeader + s) })
	if pieces[2] == "" || strings.ReplaceAll(strings.Join(pieces, " "), "+ ", "") != sent {
		t.Fatal(pieces)
	}
}

func FuzzSessionChanges(f *testing.F) {
	f.Add("1:2;3=0:1@4.00005", "1:0;3=")
	f.Fuzz(func(t *testing.T, sent, changes string) {
		response := &http.Response{Header: http.Header{changesHeader: {changes}}, Body: http.NoBody}
		if readSession(response, sent) == nil && new(Session).Join(response.Header.Get(sessionHeader)) != nil {
			t.Fatal(response.Header)
		}
	})
}

// selfSigned returns a certificate and its key in one text.
func selfSigned(serial int64) []byte {
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(serial), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}}}
	certificate := pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, template, template, public, private))}
	key := pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(private))}
	return append(pem.EncodeToMemory(&certificate), pem.EncodeToMemory(&key)...)
}

func TestRenewedFilesAreUsed(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen := fmt.Sprintf(`,"detail":"%s %d"`, r.Header.Get("Authorization"), r.TLS.PeerCertificates[0].SerialNumber)
		refuse(ErrUnauthenticated, seen)(w, r)
	}))
	own, second, folder := selfSigned(9), selfSigned(2), t.TempDir()
	server.TLS = &tls.Config{Certificates: []tls.Certificate{must(tls.X509KeyPair(own, own))}, ClientAuth: tls.RequireAnyClientCert}
	server.StartTLS()
	defer server.Close()
	write := func(content []byte, names ...string) {
		for _, name := range names {
			must(0, os.WriteFile(filepath.Join(folder, name), content, 0o600))
			t.Setenv("QUORATE_"+name, filepath.Join(folder, name))
		}
	}
	t.Setenv("QUORATE_ENDPOINTS", server.URL)
	write(selfSigned(1), "TLS_CA", "TLS_CERT", "TLS_KEY")
	write([]byte("a"), "TOKEN_FILE")
	client, config := must(FromEnv()), must(ConfigFromEnv())
	expectSeen := func(want string) {
		t.Helper()
		if _, err := client.Keyspace("a").Get(background, "a"); asError(err).Detail != want {
			t.Fatal(err, want)
		}
	}
	write(own, "TLS_CA")
	expectSeen("Bearer a 1")
	write([]byte("b"), "TOKEN_FILE")
	write(second, "TLS_CERT")
	expectSeen("Bearer b 1")
	write(nil, "TOKEN_FILE")
	write(second, "TLS_KEY")
	expectSeen("Bearer b 2")
	write([]byte("c"), "TOKEN_FILE")
	config.Token = "fixed"
	client = must(New(config))
	expectSeen("Bearer fixed 2")
}
