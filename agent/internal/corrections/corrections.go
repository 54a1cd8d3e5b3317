// Package corrections switches an upgraded cluster to the corrected rules as soon as every node knows them (ADR 63).
// A correction with which its policies would allow more waits for an admin.
package corrections

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/agent/internal/self"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/model/isolation"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/internal/view/index"
	"github.com/varve-net/varve/log/eventpb"
)

// correctionsInterval is how often the leader looks whether all nodes know a missing correction.
const correctionsInterval = time.Second

// Switch is the part. It belongs on voters.
type Switch struct {
	Author self.Author
	// Leads reports whether this node is the leader.
	Leads func() bool
	// Next returns the event that enables what all nodes know and a view lacks, or nil.
	Next func(fsm.View) *eventpb.Event
	// AnnounceGateways appends this node's gateways. It may be nil.
	AnnounceGateways func(context.Context) error
	Logger           *slog.Logger

	reported string // the last error
}

var _ part.Starter = (*Switch)(nil)

// Start lets a single node switch before it serves.
func (s *Switch) Start(ctx context.Context) error {
	s.try(ctx)
	return nil
}

// Run returns when the cluster has all corrections.
func (s *Switch) Run(ctx context.Context) error {
	for s.Author.Log.View().MissingCorrections() != nil && timing.Sleep(ctx, correctionsInterval) {
		s.try(ctx)
	}
	return nil
}

func (s *Switch) try(ctx context.Context) {
	if err := s.append(ctx); err != nil && ctx.Err() == nil && err.Error() != s.reported {
		s.reported = err.Error()
		s.Logger.Warn("the cluster could not switch to corrected rules; it is tried again", "error", err)
	}
}

// append enables the corrections that all nodes know, if this node is the leader.
func (s *Switch) append(ctx context.Context) error {
	if !s.Leads() {
		return nil
	}
	view := s.Author.Log.View()
	e := s.Next(view)
	if e == nil {
		return nil
	}
	enabled := e.GetCorrectionsEnabled()
	for i, w := range isolation.Waits {
		named := w.In(enabled.Corrections)
		*named = *named && len(affectedBy[i].of(view)) == 0
		enabled.UnlessWider = enabled.UnlessWider || *named // a policy may enter the log before this event
	}
	if len(fsm.CorrectionsIn(enabled.Corrections)) == 0 {
		return nil
	}
	// A pool that has waited for this correction comes at once, before the nodes have named their gateways.
	if enabled.Corrections.PoolsAroundNodes && s.AnnounceGateways != nil {
		if err := s.AnnounceGateways(ctx); err != nil {
			return err
		}
	}
	r, err := s.Author.AsAdmin(ctx, e)
	if err == nil {
		s.Logger.Info("the cluster has switched to corrected rules",
			"revision", r.Revision, "corrections", fmt.Sprint(fsm.CorrectionsIn(enabled.Corrections)))
	}
	return err
}

// affected follows [fsm.View.WaitsFor] for one correction.
type affected struct {
	isolation.Waiting
	policies *index.Index[fsm.Policy]
}

// affectedBy is in the order of [isolation.Waits].
var affectedBy = func() (all []affected) {
	for _, w := range isolation.Waits {
		all = append(all, affected{w, index.Policies(func(p *fsm.Policy) bool { return w.Affects(p.Policy) })})
	}
	return all
}()

func (a affected) of(view fsm.View) []*fsm.Policy {
	if a.AtHostPorts && view.Sizes().HostPorts == 0 {
		return nil
	}
	return a.policies.In(view)
}

// namedPolicies is how many policies `varve status` names.
const namedPolicies = 3

// Status returns the line of `varve status` about corrections that wait for an admin; nil if none can. It never
// fails, so that an upgrade goes on.
func Status(view func() fsm.View) part.Part {
	return part.If(view().MissingCorrections() != nil, part.Status("corrections", func(context.Context) (string, error) {
		v, lines := view(), []string(nil)
		for i, w := range isolation.Waits {
			x := fsm.CorrectionsIn(w.Message())[0]
			if v.Corrected(x) {
				continue
			}
			var names []string
			for _, p := range affectedBy[i].of(v) {
				names = append(names, p.Ref.String())
			}
			if more := len(names) - namedPolicies; more > 0 {
				names = append(names[:namedPolicies], fmt.Sprintf("%d more", more))
			}
			if len(names) > 0 {
				lines = append(lines, fmt.Sprintf("%s waits for an admin, because %s would then %s; run `varve cluster corrections enable %[1]s`",
					x, strings.Join(names, ", "), w.Effect))
			}
		}
		return cmp.Or(strings.Join(lines, "; "), "no correction waits for an admin"), nil
	}))
}
