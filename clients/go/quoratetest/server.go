// Package quoratetest starts a throw-away node for the tests of an application.
package quoratetest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"quorate.example/quorate"
)

// timeout limits the start and each call. Tests often share a busy machine.
const timeout = 30 * time.Second

// Server is a running node. It also stops if this process dies.
type Server struct {
	Endpoint string
	Client   *quorate.Client

	process   *exec.Cmd
	directory string
	keyspaces atomic.Int64
}

// New starts a node that stops at the end of the test.
func New(t testing.TB) *Server {
	t.Helper()
	s, err := Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// Start starts a node on a free port, for example in TestMain. The binary is QUORATE_BINARY, or quorate on the PATH.
func Start() (*Server, error) {
	directory, err := os.MkdirTemp("", "quorate-")
	if err != nil {
		return nil, err
	}
	s := &Server{directory: directory}
	s.process = exec.Command(cmp.Or(os.Getenv("QUORATE_BINARY"), "quorate"), "server",
		"--data-dir", directory, "--cluster-id", fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64()),
		"--http", "127.0.0.1:0", "--ready-json", "--exit-on-stdin-close", "--log", "warn")
	// The node must not export its spans to the collector of the program's environment.
	s.process.Env = slices.DeleteFunc(os.Environ(), func(each string) bool { return strings.HasPrefix(each, "OTEL_") })
	var output strings.Builder
	s.process.Stderr = &output
	if err := s.start(); err != nil {
		s.Close()
		return nil, fmt.Errorf("the node did not start: %w; put quorate on the PATH, or set QUORATE_BINARY\n%s", err, &output)
	}
	return s, nil
}

func (s *Server) start() error {
	// The command keeps this pipe open until Wait.
	if _, err := s.process.StdinPipe(); err != nil {
		return err
	}
	stdout, err := s.process.StdoutPipe()
	if err != nil {
		return err
	}
	if err := s.process.Start(); err != nil {
		return err
	}
	defer time.AfterFunc(timeout, func() { _ = s.process.Process.Kill() }).Stop()
	var ready struct{ HTTP string }
	if err := json.NewDecoder(stdout).Decode(&ready); err != nil {
		return err
	}
	s.Endpoint = ready.HTTP
	s.Client, err = quorate.New(quorate.Config{Endpoints: []string{s.Endpoint}, Timeout: timeout})
	return err
}

// Keyspace creates a keyspace that is deleted at the end of the test. The contract may be nil.
func (s *Server) Keyspace(t testing.TB, contract quorate.Contract) *quorate.Keyspace {
	t.Helper()
	name := fmt.Sprintf("test-%d", s.keyspaces.Add(1))
	keyspace, err := s.Client.CreateKeyspace(context.Background(), name, contract)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// A deferred Close runs before this function.
		err := s.Client.DeleteKeyspace(context.Background(), name)
		if err != nil && !errors.Is(err, quorate.ErrCancelled) {
			t.Error(err)
		}
	})
	return keyspace
}

// Close stops the node, and removes its data.
func (s *Server) Close() {
	if s.Client != nil {
		s.Client.Close()
	}
	if s.process.Process != nil {
		_ = s.process.Process.Kill()
		_ = s.process.Wait()
	}
	_ = os.RemoveAll(s.directory)
}
