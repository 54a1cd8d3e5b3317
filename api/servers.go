package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// serverTimes are the timers of a client with several servers.
type serverTimes struct {
	headStart time.Duration // of each server's probe, before the next server is probed too
	election  time.Duration // how long a call that needs a leader waits for one
	probe     time.Duration // the limit of all probes for one choice
	idle      time.Duration // after which a silent connection gets a ping
	ping      time.Duration // after which a connection without the answer to a ping is closed
}

// defaultServerTimes let a shell's completion, which waits two seconds, get past two black holes.
var defaultServerTimes = serverTimes{
	headStart: 500 * time.Millisecond,
	election:  10 * time.Second,
	probe:     15 * time.Second,
	idle:      2 * time.Second,
	ping:      5 * time.Second,
}

// servers chooses the node for the calls of a client with several. It is safe for concurrent use.
//
// A node is chosen after a probe: a linearizable read. So it then has each change that was acknowledged before.
type servers struct {
	probes  varvev1connect.AuditServiceClient
	single  []*Client // a client of each server, for Follow
	times   serverTimes
	oneNode bool
	report  func(server string, skipped []error)

	mu       sync.Mutex
	order    []string             // the first is in use, or is tried first
	probed   time.Time            // when the probe of the first began; zero if it needs one
	wrote    map[string]time.Time // when the last write at each server ended
	pinned   bool                 // the first has answered, and oneNode is set
	reported string               // the last server that report has got
}

// inUse returns the server that needs no probe, or "". If pinned is set, no other server may be called.
func (s *servers) inUse() (server string, pinned bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pinned {
		return s.order[0], true
	}
	if s.probed.IsZero() {
		return "", false
	}
	for other, ended := range s.wrote {
		if other != s.order[0] && !ended.Before(s.probed) {
			return "", false // it may lack that write
		}
	}
	return s.order[0], false
}

// all returns the servers in the order in which to try them, and whether the client has written.
func (s *servers) all() (order []string, hasWritten bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.order), len(s.wrote) > 0
}

// use makes later calls go to a server, and reports the choice if it is news.
func (s *servers) use(server string, probed time.Time, skipped []error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pinned {
		s.order = slices.Insert(without(s.order, server), 0, server)
		s.probed = probed
	}
	if s.report != nil && (server != s.reported || len(skipped) > 0) {
		s.report(server, skipped)
	}
	s.reported = server
}

// answered notes that a server has answered a call.
func (s *servers) answered(server string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.oneNode && !s.pinned {
		s.order = slices.Insert(without(s.order, server), 0, server)
		s.pinned = true
	}
}

// wroteAt notes that a server has, or may have, recorded a change.
func (s *servers) wroteAt(server string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wrote[server] = time.Now()
}

// leave makes later calls try a server last.
func (s *servers) leave(server string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.pinned && s.order[0] == server {
		s.order = append(s.order[1:], server)
		s.probed = time.Time{}
	}
}

func without(list []string, server string) []string {
	return slices.DeleteFunc(list, func(s string) bool { return s == server })
}

// probeResult is the end of one probe.
type probeResult struct {
	server string
	err    error
	again  bool // another probe of this server follows
}

// race probes the candidates, each with a head start over the next, and returns the first that is ready, or "". It also
// returns why others are not. If patient is set, it waits for the election of a leader.
func (s *servers) race(ctx context.Context, candidates []string, patient bool) (ready string, causes map[string]error) {
	var probing sync.WaitGroup
	defer probing.Wait()
	ctx, cancel := context.WithTimeout(ctx, s.times.probe)
	defer cancel()
	until := time.Now()
	if patient {
		until = until.Add(s.times.election)
	}
	causes = map[string]error{}
	results := make(chan probeResult)
	turn := time.NewTimer(0)
	defer turn.Stop()
	for waiting, open := candidates, len(candidates); open > 0; {
		select {
		case <-ctx.Done():
			return "", causes
		case <-turn.C:
			if len(waiting) > 0 {
				server := waiting[0]
				waiting = waiting[1:]
				probing.Go(func() { s.probeUntil(ctx, server, until, results) })
				turn.Reset(s.times.headStart)
			}
		case r := <-results:
			if r.err == nil {
				return r.server, causes
			}
			causes[r.server] = r.err
			if !r.again {
				open--
			}
			turn.Reset(0)
		}
	}
	return "", causes
}

// probeUntil probes a server, and does so again while it says that it is unavailable.
func (s *servers) probeUntil(ctx context.Context, server string, until time.Time, results chan<- probeResult) {
	for {
		err := s.probe(ctx, server)
		if ctx.Err() != nil {
			return
		}
		r := probeResult{server: server, err: err, again: connect.IsWireError(err) && time.Now().Before(until)}
		select {
		case results <- r:
		case <-ctx.Done():
		}
		if !r.again || !timing.Sleep(ctx, s.times.headStart) {
			return
		}
	}
}

// probe returns nil if a server has caught up with the leader, or refuses the caller. The call itself then gets that refusal.
func (s *servers) probe(ctx context.Context, server string) error {
	req := connect.NewRequest(&varvev1.CorrectionsRequest{}) // a small answer, which each reader gets
	req.Header().Set(LinearizableHeader, socket.Probe)
	_, err := s.probes.Corrections(atServer(ctx, server), req)
	if isOutage(err) {
		return err
	}
	return nil
}

// isOutage reports whether an error is about one server, so that another may answer.
func isOutage(err error) bool {
	code := connect.CodeOf(err)
	switch {
	case err == nil:
		return false
	case isOldAgent(err):
		return true
	case connect.IsWireError(err):
		return code == connect.CodeUnavailable
	}
	// Connect makes these from the HTTP status of an answer.
	return code != connect.CodeUnimplemented && code != connect.CodePermissionDenied && code != connect.CodeUnauthenticated
}

// errSilent is the cause for a server whose probe has not ended.
var errSilent = errors.New("no answer in time")

// causeAt returns the failure of a server as an error that begins with its address.
func causeAt(server string, err error) error {
	if dial, ok := errors.AsType[*DialError](err); ok {
		return dial
	}
	if ce, ok := errors.AsType[*connect.Error](err); ok {
		err = ce.Unwrap()
	}
	return fmt.Errorf("%s: %w", server, withoutURL(err))
}
