package endpoint

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/log/eventpb"
)

// This file finds out what a container is that an orchestrator starts, and whether it may start yet.

const (
	// askAfter is how long a node waits for a workload in the log before it asks the orchestrator. Up to perNode is added
	// for each node, so that a large cluster does not overload the orchestrator whenever the log is a little late.
	askAfter = time.Second
	perNode  = 20 * time.Millisecond
	// listFor is how long a list of policies is compared with the log. The log may have passed it by then.
	listFor = 10 * time.Second
	// patience is how long a workload waits. It is shorter than the runtimes' limits, so that they show the reason.
	patience = 40 * time.Second
)

// WorkloadMembership says whether the log is that of the orchestrator's cluster.
type WorkloadMembership interface {
	// Foreign returns an error if it is known not to be, and Unconfirmed also if that is not known.
	Foreign() error
	Unconfirmed() error
}

// WorkloadSource implements Workloads. The log gets a workload only after all policies that are older (ADR 104).
type WorkloadSource struct {
	Log interface {
		View() fsm.View
		Changed() <-chan struct{}
	}
	Cluster string
	// Ask asks the orchestrator. It returns nil if there is no workload with this uid.
	Ask func(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error)
	// Policies is nil if the orchestrator has none.
	Policies orchestrator.PolicyLister
	// Membership is nil if the orchestrator cannot tell. Otherwise the log may also have begun anew, and no workload is
	// known until it has the orchestrator's policies.
	Membership WorkloadMembership
	// Filter, if not nil, may change an answer of Ask.
	Filter func(fsm.View, *eventpb.WorkloadSet) *eventpb.WorkloadSet
	Logger *slog.Logger

	mu   sync.Mutex // held during a list, which all workloads share
	last list
}

// list is a result of [orchestrator.PolicyLister.Policies].
type list struct {
	began time.Time
	lacks func(fsm.View, string) error
}

// wait is one workload that waits.
type wait struct {
	*WorkloadSource
	ref fsm.EndpointRef
	uid string

	asked *eventpb.WorkloadSet // the orchestrator's answer
	found time.Time            // when it came
	list  list                 // of a later time
	err   error                // why there is no answer or no list
}

// Workload waits until the log has a workload. If that takes too long, it asks the orchestrator, and returns its answer
// as soon as the log has the workload's namespace and policies. The error says what is missing.
func (n *WorkloadSource) Workload(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	w := wait{WorkloadSource: n, ref: ref, uid: uid, err: errors.New("the orchestrator does not know this workload")}
	ask := time.NewTimer(n.firstPause())
	defer ask.Stop()
	for late, said := false, ""; ; {
		changed := n.Log.Changed()
		set, why := w.look(n.Log.View())
		if why == nil {
			return set, nil
		}
		if late && said != why.Error() && ctx.Err() == nil {
			said = why.Error()
			n.Logger.Warn("a pod waits for its network", "pod", ref.String(), "reason", said)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("%w (%w)", why, ctx.Err())
		case <-ask.C:
			late = true
			w.ask(ctx)
			ask.Reset(askAfter)
		}
	}
}

func (n *WorkloadSource) firstPause() time.Duration {
	return askAfter + rand.N(perNode*time.Duration(1+recorded.Present.Len(n.Log.View())))
}

// look returns the workload, or why it must wait.
func (w *wait) look(view fsm.View) (*eventpb.WorkloadSet, error) {
	if w.Membership != nil {
		if err := w.Membership.Foreign(); err != nil {
			return nil, err
		}
		if !epoch.PoliciesListed(view) {
			return nil, errors.New("the cluster's log does not have the orchestrator's policies yet")
		}
	}
	if known, ok := view.Workload(w.ref); ok && (w.uid == "" || known.UID == w.uid) {
		return known.Event(), nil
	}
	if w.err != nil {
		return nil, fmt.Errorf("its labels or its policies are not known yet: %w", w.err)
	}
	if w.Membership != nil {
		if err := w.Membership.Unconfirmed(); err != nil {
			return nil, err
		}
	}
	if w.Policies != nil {
		if err := w.list.lacks(view, w.ref.Namespace); err != nil {
			return nil, fmt.Errorf("it would start without its policies: %w; `varve status` says whether the log takes changes", err)
		}
	}
	if w.Filter != nil {
		return w.Filter(view, w.asked), nil
	}
	return w.asked, nil
}

// ask asks the orchestrator for the workload, and then for the policies, unless its last answers are new enough.
func (w *wait) ask(ctx context.Context) {
	fresh := w.err == nil && time.Since(w.list.began) < listFor
	if fresh || (w.Membership != nil && !epoch.PoliciesListed(w.Log.View())) {
		return
	}
	asked, err := w.Ask(ctx, w.ref, w.uid)
	if asked == nil && err == nil {
		err = errors.New("the orchestrator does not know this workload")
	}
	if err == nil {
		if w.asked.GetUid() != asked.GetUid() || w.asked == nil {
			w.found = time.Now()
		}
		w.asked = asked
		w.list, err = w.listSince(ctx, w.found)
	}
	if ctx.Err() == nil || err == nil { // the end of the wait is no reason
		w.err = err
	}
}

// listSince returns a list that is not older than a time, nor than listFor.
func (n *WorkloadSource) listSince(ctx context.Context, since time.Time) (_ list, err error) {
	if n.Policies == nil {
		return list{}, nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.last.began.Before(since) || time.Since(n.last.began) >= listFor {
		next := list{began: time.Now()}
		next.lacks, err = n.Policies.Policies(ctx, n.Cluster)
		if err != nil {
			return list{}, err
		}
		n.last = next
	}
	return n.last, nil
}
