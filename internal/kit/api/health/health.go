// Package health has the health checks of a node. `varve status`, /healthz and the metrics show their results.
package health

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/projections"
)

// Log is the part of server.Log that this package calls.
type Log interface {
	View() fsm.View
	Head() (log.Revision, log.Hash)
	First() log.Revision
	History() *history.History
	ClockBehind() time.Duration
	CheckClock() error
}

// Projector is the part of server.Projector that this package calls.
type Projector interface {
	Wait(ctx context.Context, revision log.Revision) error
	Current() *projections.Tables
	Err() error
}

// Kernel is the part of server.Kernel that this package calls.
type Kernel interface {
	Capacities() map[string]int
	MapUses() []datapath.MapUse
}

// Endpoints is the part of server.Endpoints that this package calls.
type Endpoints interface {
	State(ref fsm.EndpointRef) string
}

// Checker runs the health checks of a node, and keeps their last results.
type Checker struct {
	Archive    bool // the server answers from an archive
	Log        Log
	Projector  Projector
	Kernel     Kernel
	Endpoints  Endpoints
	CheckFlows func(context.Context) (string, error) // nil: flows are not recorded
	Drift      func() DriftReport                    // nil: not checked
	Firewalls  func() (admitted []string, err error) // nil: not checked
	Overuses   func() []datapath.Overuse             // nil: not checked
	Further    []Check                               // the checks of the agent's other parts
	Local      *workload.Local

	last atomic.Pointer[results]
}

// Check is one health check of a node.
type Check struct {
	Name string
	// Run returns a short message if everything is good, or an error. It must end soon after its context.
	Run func(context.Context) (message string, err error)
}

// All returns all health checks of this node. `varve status`, /healthz and the metrics use them. Add a new
// check here, or to feature.APIConfig.Checks if it needs a part that the server does not have.
func (ch *Checker) All(view fsm.View, tables *projections.Tables) []Check {
	checks := []Check{
		{"log", ch.checkLog(view)},
		{member.CheckHistory, ch.checkHistory},
		{"clock", ch.checkClock},
	}
	enforces := !recorded.Log(view)
	if enforces {
		checks = append(checks, Check{"projection", ch.checkProjection(view, tables)})
	}
	if enforces && !ch.Archive { // it has no kernel
		checks = append(checks, Check{"endpoints", ch.checkEndpoints(view)}, Check{"maps", ch.checkMaps(tables)})
	}
	if ch.Overuses != nil {
		checks = append(checks, Check{"shares", ch.checkShares})
	}
	if ch.Firewalls != nil {
		checks = append(checks, Check{"border", ch.checkFirewalls})
	}
	if ch.CheckFlows != nil {
		checks = append(checks, Check{"flows", ch.CheckFlows})
	}
	if ch.Drift != nil {
		checks = append(checks, Check{"drift", checkDrift(ch.Drift())})
	}
	return append(checks, ch.Further...)
}

// Timeout is how long one check may take.
const Timeout = 5 * time.Second

// Run runs checks in parallel. It does not wait for a check that ignores its timeout, because it waits for a disk.
func Run(ctx context.Context, checks []Check) []*varvev1.Check {
	results := make([]chan *varvev1.Check, len(checks))
	for i, c := range checks {
		results[i] = make(chan *varvev1.Check, 1)
		go func() { results[i] <- Result(ctx, c) }()
	}
	late := make(chan struct{})
	defer time.AfterFunc(Timeout+time.Second, func() { close(late) }).Stop()
	out := make([]*varvev1.Check, len(checks))
	for i, c := range checks {
		select {
		case out[i] = <-results[i]:
			continue
		case <-late:
		}
		select {
		case out[i] = <-results[i]:
		default:
			out[i] = &varvev1.Check{Name: c.Name, Message: "the check hangs: " + hangs, Nanoseconds: uint64(Timeout)}
		}
	}
	return slices.DeleteFunc(out, func(c *varvev1.Check) bool { return c.Ok && c.Message == "" }) // of features that are not in use
}

const hangs = "a disk, the kernel or another process does not answer"

// Result runs one check.
func Result(ctx context.Context, c Check) *varvev1.Check {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	msg, err := c.Run(ctx)
	if err != nil {
		msg = err.Error()
	}
	return &varvev1.Check{Name: c.Name, Ok: err == nil, Message: msg, Nanoseconds: uint64(time.Since(began))}
}

const (
	// healthEvery is how often the checks run in the background, for callers that need an answer at once.
	healthEvery = 5 * time.Second
	// healthStale is how old the last results may be. If the checks hang for longer, for example because a
	// disk hangs, that is reported as a problem itself.
	healthStale = 30 * time.Second
)

// results has the results of all checks.
type results struct {
	at     time.Time
	checks []*varvev1.Check
}

// Update runs all checks, and stores the results for Health.
func (ch *Checker) Update(ctx context.Context) {
	checks := Run(ctx, ch.All(ch.Log.View(), ch.Projector.Current()))
	if ctx.Err() == nil {
		ch.last.Store(&results{time.Now(), checks})
	}
}

// Watch calls Update at regular intervals, until ctx ends.
func (ch *Checker) Watch(ctx context.Context) {
	for timing.Sleep(ctx, healthEvery) {
		ch.Update(ctx)
	}
}

// Results returns the last result of each check by name: nil or an error. It returns at once.
func (ch *Checker) Results() map[string]error {
	h := ch.last.Load()
	if h == nil {
		return map[string]error{"health": errors.New("the checks have not run yet")}
	}
	out := map[string]error{"health": nil}
	if time.Since(h.at) > healthStale {
		out["health"] = errors.New("the checks hang: " + hangs)
	}
	for _, c := range h.checks {
		out[c.Name] = nil
		if !c.Ok {
			out[c.Name] = errors.New(c.Message)
		}
	}
	return out
}
