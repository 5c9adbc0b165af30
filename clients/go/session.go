// Session tokens, such as 64:7,128:3;192=0:4,1:9@1763990000123.00007.

package quorate

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
)

const (
	sessionHeader = "Quorate-Session"
	changesHeader = "Quorate-Session-Changes"
	// Proxies commonly accept 8 KiB in one header, so a longer session is sent in pieces.
	sessionBytesMax = 7000
	pieceBytes      = 3900
)

var errMalformedSession = errors.New("the session token is malformed")

// Session is the state that a client has seen. A causal read at any node includes this state.
type Session struct {
	mu    sync.Mutex
	token string
}

// Token returns the session as text. Send it with a message, so that the receiver can join it.
func (s *Session) Token() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.token
}

// Join adds the state that another session has seen.
func (s *Session) Join(token string) error { return s.follow("", token) }

// follow takes the token of the response to a request that had the token sent. It replaces the parts that no other
// response has changed meanwhile, so the session drops deleted keyspaces. A token without groups replaces nothing.
func (s *Session) follow(sent, received string) error {
	merged, ok := parseSession(received)
	if !ok {
		return invalid("the text is not a session token", "pass another session's token")
	}
	if len(merged.positions) == 0 {
		sent = ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if sent == s.token {
		s.token = received
		return nil
	}
	before, _ := parseSession(sent)
	present, _ := parseSession(s.token)
	for part, position := range present.positions {
		if position != before.positions[part] {
			merged.positions[part] = max(position, merged.positions[part])
		}
	}
	if present.clock != before.clock && slices.Compare(present.clock[:], merged.clock[:]) > 0 {
		merged.clock = present.clock
	}
	s.token = merged.String()
	return nil
}

// writeSession sets a request's headers, and returns whether the token is in pieces.
func writeSession(header http.Header, token string) {
	header.Set(changesHeader, "true")
	name, isSplit := sessionHeader, len(token) > sessionBytesMax
	for number := 2; isSplit && len(token) > pieceBytes; number++ {
		header.Set(name, token[:pieceBytes]+"+")
		name, token = fmt.Sprintf("%s-%d", sessionHeader, number), token[pieceBytes:]
	}
	if token != "" {
		header.Set(name, token)
	}
}

// readSession restores the whole token in a response that has only its changes: in a header, or before the body.
func readSession(response *http.Response, sent string) error {
	if response.Header[changesHeader] == nil {
		return nil
	}
	text := response.Header.Get(changesHeader)
	if text == "body" {
		body := bufio.NewReader(response.Body)
		line, err := body.ReadString('\n')
		if err != nil {
			return err
		}
		text = strings.Trim(line, ":\n")
		response.Body = struct {
			io.Reader
			io.Closer
		}{body, response.Body}
	}
	state, ok := parseSession(text)
	if !ok {
		return errMalformedSession
	}
	before, _ := parseSession(sent)
	for part, position := range before.positions {
		if _, isNamed := state.positions[part]; !isNamed && !slices.Contains(state.vectors, part.leaderlessGroup) {
			state.positions[part] = position
		}
	}
	maps.DeleteFunc(state.positions, func(_ sessionPart, position uint64) bool { return position == 0 })
	response.Header.Set(sessionHeader, state.String())
	return nil
}

// sessionPart names a group, or a replica within a leaderless group. No leaderless group has the number 0.
type sessionPart struct{ leaderlessGroup, name uint64 }

type sessionState struct {
	positions map[sessionPart]uint64
	// vectors has the leaderless groups, also those without positions.
	vectors []uint64
	// clock has the milliseconds and the counter of a hybrid timestamp.
	clock [2]uint64
}

func parseSession(token string) (sessionState, bool) {
	state, ok := sessionState{positions: map[sessionPart]uint64{}}, true
	number := func(digits string) uint64 {
		n, err := strconv.ParseUint(digits, 10, 64)
		ok = ok && err == nil
		return n
	}
	groups, clock, hasClock := strings.Cut(token, "@")
	if ms, counter, _ := strings.Cut(clock, "."); hasClock {
		state.clock = [2]uint64{number(ms), number(counter)}
	}
	for section := range strings.SplitSeq("0="+groups, ";") {
		digits, pairs, _ := strings.Cut(section, "=")
		group := number(digits)
		if group != 0 {
			state.vectors = append(state.vectors, group)
		}
		if pairs == "" {
			continue
		}
		for pair := range strings.SplitSeq(pairs, ",") {
			name, position, _ := strings.Cut(pair, ":")
			state.positions[sessionPart{group, number(name)}] = number(position)
		}
	}
	return state, ok
}

func (s sessionState) String() string {
	parts := slices.SortedFunc(maps.Keys(s.positions), func(a, b sessionPart) int {
		return cmp.Or(cmp.Compare(a.leaderlessGroup, b.leaderlessGroup), cmp.Compare(a.name, b.name))
	})
	var token []byte
	var group uint64
	for _, part := range parts {
		if part.leaderlessGroup != group {
			group = part.leaderlessGroup
			token = fmt.Appendf(token, ";%d=", group)
		} else if len(token) > 0 {
			token = append(token, ',')
		}
		token = fmt.Appendf(token, "%d:%d", part.name, s.positions[part])
	}
	if s.clock != [2]uint64{} {
		token = fmt.Appendf(token, "@%d.%05d", s.clock[0], s.clock[1])
	}
	return string(token)
}
