package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The condition that says whether all nodes enforce a policy as it is written, and its reasons.
const (
	conditionEnforced = "Enforced"
	reasonAllNodes    = "AllNodes"
	reasonNodesBehind = "NodesBehind"
	reasonAuditMode   = "AuditMode"
	reasonNotValid    = "NotValid"
)

const (
	// confirmWithin is how long a node may take to confirm a revision before it counts as behind, and confirmers is how
	// many nodes are asked at once.
	confirmWithin = 3 * time.Second
	confirmers    = 64
	// behindFor is how long the reason stays the same while nodes are behind. So nodes that catch up cause no writes.
	behindFor = time.Minute
)

// enforcement finds out which revision is in force on all nodes. It asks a node only while a policy waits for that, and
// never again for what the node has confirmed.
type enforcement struct {
	*Follower
	nodes *source
	wake  func() // wakes the statusWriter
	awake chan struct{}
	// wanted is the newest revision that a policy waits for.
	wanted atomic.Uint64
	found  atomic.Pointer[enforcedUpTo]

	mu        sync.Mutex
	confirmed map[string]log.Revision // by server id
}

// enforcedUpTo is the result of asking all nodes for the revision asked.
type enforcedUpTo struct {
	revision, asked log.Revision
	behind          string   // why revision is lower than asked
	lagging         []string // the nodes that are
	since           time.Time
}

func (f *Follower) newEnforcement(nodes *source, wake func()) *enforcement {
	e := &enforcement{Follower: f, nodes: nodes, wake: wake, awake: make(chan struct{}, 1), confirmed: map[string]log.Revision{}}
	e.found.Store(new(enforcedUpTo))
	return e
}

func (e *enforcement) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.awake:
		}
		last, asked := e.found.Load(), log.Revision(e.wanted.Load())
		if last.revision >= asked || !e.nodes.ready() {
			continue
		}
		names := last.lagging
		if asked != last.asked {
			names = e.allNodes()
		}
		now := e.ask(ctx, asked, names)
		if now.behind != "" && last.behind != "" && time.Since(last.since) < behindFor {
			now.behind, now.since = last.behind, last.since
		}
		e.found.Store(now)
		e.wake()
		if now.behind != "" {
			timing.Sleep(ctx, retryAfter) // the loop checks ctx
		}
	}
}

// allNodes returns the nodes of the log, and those that belong there. It forgets what others have confirmed.
func (e *enforcement) allNodes() (names []string) {
	view, before := e.Log.View(), e.confirmed
	e.confirmed = map[string]log.Revision{}
	for n := range view.Nodes() {
		names, e.confirmed[n.ServerID] = append(names, n.Name), before[n.ServerID]
	}
	e.nodes.each(func(name string, w *desired) {
		if _, ok := view.Node(name); !ok && w.ranVarve {
			names = append(names, name)
		}
	})
	return names
}

// ask asks those of some nodes that have not confirmed a revision yet.
func (e *enforcement) ask(ctx context.Context, asked log.Revision, names []string) *enforcedUpTo {
	view, found := e.Log.View(), &enforcedUpTo{revision: asked, asked: asked, since: time.Now()}
	behind := map[string]string{}
	lacks := func(node, why string, has log.Revision) {
		e.mu.Lock()
		defer e.mu.Unlock()
		behind[node], found.revision = why, min(found.revision, has)
	}
	var calls errgroup.Group
	calls.SetLimit(confirmers)
	for _, name := range names {
		switch n, ok := view.Node(name); {
		case !ok:
			if w := e.nodes.wanted(name); w != nil && w.ranVarve {
				lacks(name, "runs varve, but is not in this log", 0)
			}
		case n.Left:
		case n.AuditMode || n.Enforcement == fsm.EnforceNever:
			lacks(n.Name, "is set to drop nothing (policyAuditMode, policyEnforcementMode)", 0)
		default:
			calls.Go(func() error {
				e.mu.Lock()
				has := e.confirmed[n.ServerID]
				e.mu.Unlock()
				if has < asked && e.confirms(ctx, n, asked) {
					has = asked
				}
				if has < asked {
					lacks(n.Name, "has not confirmed it; see `kubectl varve node list`", has)
				}
				e.mu.Lock()
				defer e.mu.Unlock()
				e.confirmed[n.ServerID] = has
				return nil
			})
		}
	}
	_ = calls.Wait() // none fails
	found.lagging = slices.Sorted(maps.Keys(behind))
	if names := found.lagging; len(names) > 0 {
		found.behind = fmt.Sprintf("node %s %s", names[0], behind[names[0]])
		if len(names) > 1 {
			found.behind += fmt.Sprintf("; %d nodes in all", len(names))
		}
	}
	return found
}

func (e *enforcement) confirms(ctx context.Context, n *fsm.Node, revision log.Revision) bool {
	ctx, cancel := context.WithTimeout(ctx, confirmWithin)
	defer cancel()
	return e.InForce(ctx, n, revision) == nil
}

// enforcedMessage names the generation, since Cilium's definitions drop observedGeneration.
func enforcedMessage(generation int64) string {
	return fmt.Sprintf("all nodes enforce generation %d", generation)
}

func auditedMessage(generation int64) string {
	return fmt.Sprintf("all nodes have generation %d, but it is in audit mode: what it would drop is only reported", generation)
}

// isOnAllNodes reports whether the condition says that all nodes have this generation. Then it stays: a node that joins later connects
// no pod without the policy.
func (s *objectStatus) isOnAllNodes() bool {
	c := meta.FindStatusCondition(s.conditions, conditionEnforced)
	return c != nil && (c.Message == enforcedMessage(s.generation) || c.Message == auditedMessage(s.generation))
}

// ofPolicy sets the condition Enforced, if the answer is known. It comes after the condition Valid.
func (e *enforcement) ofPolicy(u *statusUpdate, view fsm.View, w *desired) {
	set := func(status metav1.ConditionStatus, reason, message string) {
		if c := meta.FindStatusCondition(u.conditions, conditionEnforced); c == nil || c.Status != status || c.Message != message {
			u.set(conditionEnforced, status, reason, message)
		}
	}
	valid := meta.FindStatusCondition(u.conditions, conditionValid)
	if valid == nil || cmp.Or(valid.ObservedGeneration, u.generation) != u.generation {
		return
	}
	if valid.Status != metav1.ConditionTrue {
		set(metav1.ConditionFalse, reasonNotValid,
			fmt.Sprintf("generation %d is not in force as it is written; see the condition Valid", u.generation))
		return
	}
	wanted := w.event.GetPolicySet()
	p, ok := view.Policy(policy.Ref{Kind: wanted.GetRef().GetKind(), Namespace: u.namespace, Name: u.name})
	if !ok || !isVersion(p.Set, wanted) || len(w.object.changes) > 0 {
		return // Valid is that of an earlier generation
	}
	found := e.found.Load()
	if p.Revision <= found.revision && slices.ContainsFunc(p.Set.Specs, (*eventpb.PolicySpec).GetAudit) {
		set(metav1.ConditionFalse, reasonAuditMode, auditedMessage(u.generation))
		return
	}
	if p.Revision <= found.revision {
		set(metav1.ConditionTrue, reasonAllNodes, enforcedMessage(u.generation))
		return
	}
	if p.Revision <= found.asked {
		set(metav1.ConditionFalse, reasonNodesBehind, fmt.Sprintf("not all nodes enforce generation %d: %s", u.generation, found.behind))
	}
	e.wanted.Store(max(e.wanted.Load(), uint64(p.Revision)))
	timing.Wake(e.awake)
}
