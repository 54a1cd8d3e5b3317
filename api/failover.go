package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/x/socket"
)

// ServersError says why a call of a client with several servers has failed. The error of the call has the code
// unavailable, and errors.As finds this one in it.
type ServersError struct {
	// Causes has an error for each server that was tried. Its text begins with the server's address.
	Causes []error
	// MayBeRecorded says that a server got the change, and has not told its outcome.
	MayBeRecorded bool

	summary string
}

// Summary says what has happened to the call, without the causes.
func (e *ServersError) Summary() string {
	if e.MayBeRecorded {
		return e.summary + "; the change may have been recorded, so look at `varve log tail` before you repeat it"
	}
	return e.summary
}

func (e *ServersError) Error() string {
	lines := []string{e.Summary()}
	for _, cause := range e.Causes {
		lines = append(lines, cause.Error())
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the causes, unless the change may be recorded: a DialError promises that nothing was sent.
func (e *ServersError) Unwrap() []error {
	if e.MayBeRecorded {
		return nil
	}
	return e.Causes
}

// call is one call on its way through the servers. Its user calls begin, sends the request, and calls end with the
// error, until end says not to try again.
type call struct {
	servers     *servers
	procedure   string
	kind        callKind
	needsLeader bool

	server string   // of the running attempt
	pinned bool     // no other server may be tried
	unsent bool     // the server has not got all of the request
	voters []string // that a worker has named
	failed []string // the servers that have got an attempt
	causes []error  // of failed
	told   int      // how many of causes were reported
	lost   bool     // an attempt may have reached its handler
}

// newCall prepares a call. request is its first message, or nil.
func (s *servers) newCall(procedure string, header http.Header, request any) *call {
	kind := kindOf(procedure, request)
	return &call{servers: s, procedure: procedure, kind: kind, needsLeader: kind.writes() || header.Get(LinearizableHeader) != ""}
}

// begin chooses the server of the next attempt, and returns the context that sends a request there.
func (c *call) begin(ctx context.Context) (context.Context, error) {
	c.server, c.pinned = c.servers.inUse()
	c.unsent = false
	switch {
	case c.pinned:
	case c.kind == changesNode:
		return nil, connect.NewError(connect.CodeInvalidArgument, fmt.Errorf(
			"%s acts on one node, but several servers are given; give only that node, as with --server HOST",
			strings.TrimPrefix(c.procedure, "/varve.v1.")))
	// A call that cannot be repeated must not be the one that finds a dead connection.
	case c.server == "" || !c.kind.repeatable() || slices.Contains(c.failed, c.server):
		if err := c.choose(ctx); err != nil {
			return nil, err
		}
	}
	return atServer(ctx, c.server), nil
}

// choose probes the servers that have not got this call, and sets c.server.
func (c *call) choose(ctx context.Context) error {
	candidates, hasWritten := c.servers.all()
	for _, voter := range c.voters {
		if !slices.Contains(candidates, voter) {
			candidates = append(candidates, voter)
		}
	}
	candidates = slices.DeleteFunc(candidates, func(s string) bool { return slices.Contains(c.failed, s) })
	needsLeader := c.needsLeader || hasWritten
	began := time.Now()
	ready, errs := c.servers.race(ctx, candidates, needsLeader)
	if ctx.Err() != nil {
		return contextError(ctx)
	}
	causes := make([]error, len(candidates))
	for i, server := range candidates {
		causes[i] = causeAt(server, cmp.Or(errs[server], errSilent))
	}
	chosen := slices.Index(candidates, ready)
	skipped := causes[:max(chosen, 0)]
	if chosen < 0 && !needsLeader { // a node without a leader answers from its own copy, as a single server does
		chosen = slices.IndexFunc(candidates, func(s string) bool { return connect.IsWireError(errs[s]) })
		skipped = causes
	}
	if chosen < 0 {
		return c.failure("no server can answer", causes...)
	}
	c.server = candidates[chosen]
	c.servers.use(c.server, began, slices.Concat(c.causes[c.told:], skipped))
	c.told = len(c.causes)
	return nil
}

// end ends an attempt, whose error may be nil. It returns whether to try again, or else the error of the call.
func (c *call) end(ctx context.Context, err error) (again bool, _ error) {
	voters := Voters(err)
	untouched := voters != nil || c.unsent || isUntouched(err)
	if c.kind.writes() && !untouched {
		c.servers.wroteAt(c.server)
	}
	switch {
	case c.pinned || ctx.Err() != nil:
		return false, err
	case voters != nil:
		c.voters = voters
		err = errors.New("this node never votes, so it cannot make this change")
	case !isOutage(err):
		c.servers.answered(c.server)
		return false, err
	}
	c.giveUp(err)
	c.lost = c.lost || !untouched
	switch {
	case !c.lost || c.kind.repeatable():
		return true, nil
	case c.kind == follows:
		return false, c.failure(incomplete)
	}
	return false, c.failure("this call is not safe to repeat at another server")
}

// incomplete is the summary for a stream that has broken.
const incomplete = "the answer is incomplete, and another server cannot continue it"

// broke returns the error of a stream that has failed after its first message.
func (c *call) broke(ctx context.Context, err error) error {
	if c.pinned || ctx.Err() != nil || !isOutage(err) {
		return err
	}
	c.giveUp(err)
	c.lost = true
	return c.failure(incomplete)
}

// giveUp notes why the server of the attempt has failed.
func (c *call) giveUp(err error) {
	c.servers.leave(c.server)
	c.failed = append(c.failed, c.server)
	c.causes = append(c.causes, causeAt(c.server, err))
}

func (c *call) failure(summary string, more ...error) error {
	return connect.NewError(connect.CodeUnavailable, &ServersError{
		Causes:        slices.Concat(c.causes, more),
		MayBeRecorded: c.lost && c.kind.writes(),
		summary:       summary,
	})
}

// isUntouched reports whether an error proves that the handler of the call has done nothing.
func isUntouched(err error) bool {
	if errors.As(err, new(*DialError)) {
		return true
	}
	ce, ok := errors.AsType[*connect.Error](err)
	return ok && ce.Meta().Get(socket.UnchangedHeader) != ""
}

// withoutURL removes the URL from an error of package http. It has the first server's address, whichever was called.
func withoutURL(err error) error {
	if ue, ok := errors.AsType[*url.Error](err); ok {
		return ue.Err
	}
	return err
}

var _ connect.Interceptor = (*servers)(nil)

// WrapUnary implements connect.Interceptor.
func (s *servers) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, given connect.AnyRequest) (connect.AnyResponse, error) {
		c := s.newCall(given.Spec().Procedure, given.Header(), given.Any())
		request := given
		if c.kind == changesWithID {
			request = requestWithIDs(given)
		}
		for {
			there, err := c.begin(ctx)
			if err != nil {
				return nil, err
			}
			resp, err := next(there, request)
			again, err := c.end(ctx, err)
			if again {
				continue
			}
			if err == nil && c.lost {
				hideOwnRepeats(given.Any(), resp.Any())
			}
			return resp, err
		}
	}
}

// WrapStreamingClient implements connect.Interceptor.
func (s *servers) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		return &failoverStream{servers: s, ctx: ctx, spec: spec, next: next, header: http.Header{}}
	}
}

// WrapStreamingHandler implements connect.Interceptor. Clients do not use it.
func (*servers) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}
