package apilevel

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/x/socket"
)

const (
	// probePath is a call that came with cbdaf750, and that each caller may make, also a team. An agent that has it
	// answers the method OPTIONS with the status 405, and runs no handler.
	probePath = "/varve.v1.OutageService/List"
	// statusPath is a call that each release answers to each caller.
	statusPath = "/varve.v1.AgentService/Status"
	// confirmPath is the only call of an agent that waits for the confirmation of a backup. Such an agent does not tell its release.
	confirmPath = "/varve.v1.LogService/ConfirmBackup"

	// acceptedFor is how long a check holds. It is short, because an operator may replace the agent by an older one.
	acceptedFor = time.Second
	// maxStatusBytes limits the agent's answer to statusPath.
	maxStatusBytes = 16 << 20
)

// Guard sends requests only to agents of [OldestRelease] or later. It is safe for concurrent use.
//
// A read with one response is sent at once, and the response shows the level. Any other call follows a probe, unless the
// agent has just passed a check. So an old agent gets no change, and the caller gets none of its answers.
//
// The error for an old agent is a *connect.Error with the code unimplemented, around an [*OldAgentError]. If an agent
// refuses to tell its release, the error is that refusal.
type Guard struct {
	// Send sends a request to the agent that its URL names.
	Send func(*http.Request) (*http.Response, error)
	// Reads reports whether the call with a path changes nothing.
	Reads func(path string) bool

	accepted sync.Map // a host, and the time.Time of its last check
}

var _ connect.HTTPClient = (*Guard)(nil)

// Do implements connect.HTTPClient. Like a RoundTripper, it always closes the request's body.
func (g *Guard) Do(r *http.Request) (*http.Response, error) {
	if isUnary(r) && g.Reads(r.URL.Path) {
		return g.sendAndCheck(r)
	}
	err := g.check(r)
	confirmsBackup := r.URL.Path == confirmPath && connect.IsWireError(err)
	if err == nil || confirmsBackup {
		return g.Send(r)
	}
	if r.Body != nil {
		_ = r.Body.Close() // nothing was read
	}
	return nil, err
}

// isUnary reports whether a request is a call of the Connect protocol with one message in each direction.
func isUnary(r *http.Request) bool {
	contentType := r.Header.Get("Content-Type")
	return contentType == "application/proto" || contentType == "application/json"
}

// sendAndCheck sends a read, and returns the response only if the agent passes the check.
func (g *Guard) sendAndCheck(r *http.Request) (*http.Response, error) {
	resp, err := g.Send(r)
	if err != nil {
		return nil, err
	}
	if isAccepted(resp) {
		g.accepted.Store(r.URL.Host, time.Now())
		return resp, nil
	}
	err = g.check(r)
	refusesAll := resp.StatusCode != http.StatusOK && connect.IsWireError(err) // the read's own refusal says most
	if err == nil || refusesAll {
		return resp, nil
	}
	_ = resp.Body.Close() // nobody may see this answer
	return nil, err
}

// check returns nil if the agent of a request is new enough.
func (g *Guard) check(r *http.Request) error {
	checked, ok := g.accepted.Load(r.URL.Host)
	if ok && time.Since(checked.(time.Time)) < acceptedFor {
		return nil
	}
	probe, err := g.ask(r, http.MethodOptions, probePath, http.NoBody)
	if err != nil {
		return err
	}
	_ = probe.Body.Close() // only the status and the header matter
	isLevelZero := probe.Header.Get(Header) == "" && probe.StatusCode == http.StatusMethodNotAllowed
	if isAccepted(probe) || (isLevelZero && oldest == 0) {
		g.accepted.Store(r.URL.Host, time.Now())
		return nil
	}

	// The agent is old, or it refuses each call of this caller. Only an old one tells its status.
	version, err := g.askVersion(r)
	if err != nil {
		return err
	}
	if probe.StatusCode >= http.StatusInternalServerError {
		cause := fmt.Errorf("the agent does not tell its release: HTTP status %s", probe.Status)
		return unsent(connect.NewError(connect.CodeUnavailable, cause))
	}
	return unsent(connect.NewError(connect.CodeUnimplemented, &OldAgentError{Version: version}))
}

// askVersion returns the version in the agent's status, or the agent's refusal.
func (g *Guard) askVersion(r *http.Request) (string, error) {
	resp, err := g.ask(r, http.MethodPost, statusPath, strings.NewReader("{}"))
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	var answer struct {
		Version string
		Code    connect.Code
		Message string
	}
	err = json.NewDecoder(io.LimitReader(resp.Body, maxStatusBytes)).Decode(&answer)
	if err != nil {
		cause := fmt.Errorf("the server does not answer as an agent does: HTTP status %s", resp.Status)
		return "", unsent(connect.NewError(connect.CodeUnknown, cause))
	}
	if resp.StatusCode != http.StatusOK {
		return "", unsent(connect.NewWireError(cmp.Or(answer.Code, connect.CodeUnknown), errors.New(answer.Message)))
	}
	return answer.Version, nil
}

// ask sends a request of the guard to the agent of r.
func (g *Guard) ask(r *http.Request, method, path string, body io.Reader) (*http.Response, error) {
	to := url.URL{Scheme: r.URL.Scheme, Host: r.URL.Host, Path: path}
	own, err := http.NewRequestWithContext(r.Context(), method, to.String(), body)
	if err != nil {
		return nil, err
	}
	own.Header.Set("Content-Type", "application/json")
	return g.Send(own)
}

// unsent marks an error, so that a client with several servers may give the call to the next one.
func unsent(err *connect.Error) error {
	err.Meta().Set(socket.UnchangedHeader, "true")
	return err
}
