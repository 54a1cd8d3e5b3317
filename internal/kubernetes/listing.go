package kubernetes

import (
	"cmp"
	"context"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log/eventpb"
)

// quickRelist replaces relistDelay while pods wait for the list of policies.
const quickRelist = 2 * time.Second

// listing records in a new log, or in a new epoch, when it has all policies. Nodes connect no pod before that.
type listing struct {
	*Follower
	epoch   uint64    // of the follower's events
	sources []*source // those that decide a pod's policy
}

// add must be called before the source gets objects.
func (l *listing) add(s *source) {
	if s.resource.Empty() {
		return
	}
	l.sources = append(l.sources, s)
	if !epoch.PoliciesListed(l.Log.View()) {
		s.relistDelay = quickRelist
	}
}

// around calls catchUp, which appends what the sources have, and writes the notes that are due before and after it.
func (l *listing) around(ctx context.Context, catchUp func() error) error {
	if l.Log.View().Epoch() == 0 {
		if err := l.note(ctx, epoch.NoteListing); err != nil {
			return err
		}
	}
	done := !epoch.PoliciesListed(l.Log.View()) && l.complete(ctx)
	if err := catchUp(); err != nil || !done || slices.ContainsFunc(l.sources, (*source).waits) {
		return err
	}
	return l.note(ctx, epoch.NoteListed)
}

// complete reports whether each source has its list. A kind that the API server does not serve has no objects.
// Nor do pods wait for rights that the manifest of an older version lacks.
func (l *listing) complete(ctx context.Context) bool {
	for _, s := range l.sources {
		s.mu.Lock()
		listed, doubts := s.listed, s.doubts
		s.mu.Unlock()
		if !listed {
			_, err := s.lister.ListWithContext(ctx, metav1.ListOptions{Limit: 1})
			listed = apierrors.IsNotFound(err) || (s.mayBeAbsent && apierrors.IsForbidden(err))
		}
		if !listed || doubts > 0 {
			return false
		}
	}
	return true
}

// waits reports whether the source has an object that the log still lacks.
func (s *source) waits() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	view := s.view()
	for name := range s.dirty {
		if e := s.change(view, name, s.wants[name]); e != nil && e != deferred {
			return true
		}
	}
	return false
}

func (l *listing) note(ctx context.Context, stream string) error {
	e := &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: "{}"}}}
	return l.append(ctx, []change{{Event: e, source: l.sources[0], name: stream}}, l.epoch)
}

// firstListing is [source.listedAfter] for agents. Their later lists are history: nodes enforce each event as it comes.
func firstListing(isFirst bool) time.Time {
	if isFirst {
		return time.Unix(0, recorded.BeforeTheLog)
	}
	return time.Time{}
}

// markLate says in the event of a change whether it is from a list, and for a recorder since when it may be true.
func (f *Follower) markLate(c change) {
	if f.sight != nil {
		c.EarliestUnixNs = unixNS(cmp.Or(c.listedAfter, f.sight.lostAt(c.source.name)))
	}
	if c.listedAfter.IsZero() || upgrade.Admit(f.Log.View(), &eventpb.Event{Listed: new(eventpb.Listed)}) != nil {
		return
	}
	c.Listed = new(eventpb.Listed)
	if c.want != nil {
		c.Listed = cmp.Or(c.want.written, c.Listed)
	}
}

// hasLeft reports whether a node is not in the cluster.
func (f *Follower) hasLeft(node string) bool {
	n, ok := f.Log.View().Node(node)
	return !ok || n.Left
}
