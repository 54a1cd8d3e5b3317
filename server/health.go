package server

import (
	"context"
	"errors"
	"slices"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/projections"
)

// Check is one health check of a node.
type Check struct {
	Name string
	// Run returns a short message if everything is good, or an error. It must end soon after its context.
	Run func(context.Context) (message string, err error)
}

// checks returns all health checks of this node. `varve status`, /healthz and the metrics use them. Add a new
// check here, or to Config.Checks if it needs a part that the server does not have.
func (s *Server) checks(view fsm.View, tables *projections.Tables) []Check {
	a := agentService{s}
	checks := []Check{
		{"log", a.checkLog(view)},
		{member.CheckHistory, a.checkHistory},
		{"clock", a.checkClock},
		{"projection", a.checkProjection(view, tables)},
	}
	if !s.Archive { // it has no kernel
		checks = append(checks, Check{"endpoints", a.checkEndpoints(view)}, Check{"maps", a.checkMaps(tables)})
	}
	if s.Overuses != nil {
		checks = append(checks, Check{"shares", a.checkShares})
	}
	if s.Firewalls != nil {
		checks = append(checks, Check{"border", a.checkFirewalls})
	}
	if s.Flows != nil {
		checks = append(checks, Check{"flows", a.checkFlows})
	}
	if s.Drift != nil {
		checks = append(checks, Check{"drift", checkDrift(s.Drift())})
	}
	return append(checks, s.Config.Checks...)
}

// checkTimeout is how long one check may take.
const checkTimeout = 5 * time.Second

// runChecks runs checks in parallel. It does not wait for a check that ignores its timeout, because it waits for a disk.
func runChecks(ctx context.Context, checks []Check) []*varvev1.Check {
	results := make([]chan *varvev1.Check, len(checks))
	for i, c := range checks {
		results[i] = make(chan *varvev1.Check, 1)
		go func() { results[i] <- c.result(ctx) }()
	}
	late := make(chan struct{})
	defer time.AfterFunc(checkTimeout+time.Second, func() { close(late) }).Stop()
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
			out[i] = &varvev1.Check{Name: c.Name, Message: "the check hangs: " + hangs, Nanoseconds: uint64(checkTimeout)}
		}
	}
	return slices.DeleteFunc(out, func(c *varvev1.Check) bool { return c.Ok && c.Message == "" }) // of features that are not in use
}

const hangs = "a disk, the kernel or another process does not answer"

func (c Check) result(ctx context.Context) *varvev1.Check {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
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

// health has the results of all checks.
type health struct {
	at     time.Time
	checks []*varvev1.Check
}

// RunChecks runs all checks, and stores the results for Health.
func (s *Server) RunChecks(ctx context.Context) {
	checks := runChecks(ctx, s.checks(s.Log.View(), s.Projector.Current()))
	if ctx.Err() == nil {
		s.health.Store(&health{time.Now(), checks})
	}
}

// WatchHealth calls RunChecks at regular intervals, until ctx ends.
func (s *Server) WatchHealth(ctx context.Context) {
	for timing.Sleep(ctx, healthEvery) {
		s.RunChecks(ctx)
	}
}

// Health returns the last result of each check by name: nil or an error. It returns at once.
func (s *Server) Health() map[string]error {
	h := s.health.Load()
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
