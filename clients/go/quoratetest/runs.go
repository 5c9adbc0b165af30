// Helpers for the tests of durable functions.

package quoratetest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"quorate.example/quorate"
)

const (
	// queuePrefix begins the name of a function's stream.
	queuePrefix = "_runs."
	// century is the longest wait of a run.
	century = 100 * 366 * 24 * time.Hour
)

// AdvanceTime brings each sleep, timeout and backoff of the keyspace's runs nearer by this time. The runs whose time
// has come are then ready for [Server.RunUntilIdle].
func (s *Server) AdvanceTime(t testing.TB, keyspace *quorate.Keyspace, by time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	// The given client could be that of a production cluster.
	keyspace = s.Client.Keyspace(keyspace.Name())
	functions, err := keyspace.Functions(ctx)
	check(t, err)
	for _, function := range functions {
		s.advance(t, keyspace, function.Name, by)
	}
}

// advance returns the number of moved deadlines.
func (s *Server) advance(t testing.TB, keyspace *quorate.Keyspace, function string, by time.Duration) int {
	address := fmt.Sprintf("%s/v1/keyspaces/%s/functions/%s/advance", s.Endpoint, keyspace.Name(), function)
	response, err := http.Post(address, "application/json", strings.NewReader(fmt.Sprintf(`{"by_ms": %d}`, by.Milliseconds())))
	check(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("the time of %s cannot advance by %v: %s", function, by, response.Status)
	}
	var advanced struct{ Moved int }
	check(t, json.NewDecoder(response.Body).Decode(&advanced))
	return advanced.Moved
}
