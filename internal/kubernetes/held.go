package kubernetes

import (
	"errors"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// heldChange is a valid object that cannot enter the log now. The follower continues with other objects, and tries it again later.
type heldChange struct {
	change
	reason, why string // as in its condition
	until       time.Time
}

// heldFor is how long an object is held, for each reason. To check a policy's size may take as long as to compute all tables.
var heldFor = map[string]time.Duration{reasonWaiting: 5 * time.Second, reasonTooLarge: time.Minute, reasonInvalid: 5 * time.Second}

// maxDoublings is how often the time doubles for an object that the log refuses, since each attempt leaves a record.
const maxDoublings = 10

func heldKey(c change) string { return c.source.name + "/" + c.name }

// mayBeHeld reports whether a change is a version of an object. Later events rely on all other changes, such as deletions.
func mayBeHeld(c change) bool { return c.want != nil }

// plainKinds are the kinds whose objects get a reportTarget only when they are held, by the name of their source.
var plainKinds = map[string]corev1.ObjectReference{
	namespacesResource.Resource: {APIVersion: "v1", Kind: "Namespace"},
	podsName:                    {APIVersion: "v1", Kind: "Pod"},
	nodesName:                   {APIVersion: "v1", Kind: "Node"},
	slicesResource.Resource:     {APIVersion: slicesResource.GroupVersion().String(), Kind: "EndpointSlice"},
	exportsResource.Resource:    {APIVersion: exportsResource.GroupVersion().String(), Kind: "ServiceExport"},
}

// target returns where to report that a change is held.
func (c change) target() *reportTarget {
	c.source.mu.Lock()
	defer c.source.mu.Unlock()
	if c.want.object == nil {
		c.want.object = &reportTarget{ref: referenceTo(c.source.name, c.name, c.want)}
	}
	return c.want.object
}

// referenceTo returns the reference to an object of any kind. The caller must hold the lock of its source.
func referenceTo(kind, name string, w *desired) corev1.ObjectReference {
	if w.object != nil {
		return w.object.ref
	}
	ref := plainKinds[kind]
	ref.Namespace, ref.Name, _ = cache.SplitMetaNamespaceKey(name) // nameOf has made the name
	ref.UID = w.uid
	return ref
}

// holdsNamespace reports whether a namespace is held. Its new pods must wait, since policies select by its labels.
func (f *Follower) holdsNamespace(name string) bool {
	_, held := f.held[namespacesResource.Resource+"/"+name]
	return held
}

// isUnreadable reports whether the log refuses events until an upgrade is finished. A leader on another node
// says so with the code InvalidArgument, or with Internal if it is too old itself.
func isUnreadable(err error) bool {
	code := connect.CodeOf(err)
	hasRefusalCode := code == connect.CodeInvalidArgument || code == connect.CodeInternal
	refusedByLeader := connect.IsWireError(err) && !errors.Is(err, log.ErrUncertain) && hasRefusalCode
	return errors.Is(err, log.ErrInvalid) || refusedByLeader
}

// hold keeps an object out of the log for a while, and says why in its status.
func (f *Follower) hold(c change, reason string, why error) {
	if f.held == nil {
		f.held = map[string]heldChange{}
	}
	if c.target().reportHeld(reason, why.Error()) {
		f.Logger.Warn("an object of Kubernetes cannot enter the log now", "kind", c.source.name, "name", c.name, "error", why)
	}
	c.touch()
	pause := heldFor[reason]
	if reason == reasonInvalid {
		pause <<= min(c.want.holds, maxDoublings)
		c.want.holds++
	}
	f.held[heldKey(c)] = heldChange{c, reason, why.Error(), time.Now().Add(pause)}
}

// release makes the held objects be compared with the log again if their time is over, or if they have changed.
func (f *Follower) release(now time.Time) {
	maps.DeleteFunc(f.held, func(_ string, h heldChange) bool {
		w := h.source.wanted(h.name)
		same := w != nil && w.uid == h.want.uid && proto.Equal(w.event, h.want.event)
		if same && now.Before(h.until) {
			return false
		}
		if same {
			w.holds = h.want.holds
		}
		h.requeue()
		return true
	})
}

// mayStayOut reports whether a policy that does not fit is held. Others enter the log, so that their pods are locked down.
// That would stop all pods for a policy of a tier, and all changes on a node for one that selects only nodes.
func mayStayOut(set *eventpb.PolicySet) bool {
	forPods := func(s *eventpb.PolicySpec) bool { return !s.SelectsNodes }
	onlyNodes := len(set.GetSpecs()) > 0 && !slices.ContainsFunc(set.GetSpecs(), forPods)
	return onlyNodes || policy.KindTiered(set.GetRef().GetKind())
}

// admitted returns the changes without the objects that are held, and the policies that would not fit.
func (f *Follower) admitted(changes []change) []change {
	changes = slices.DeleteFunc(changes, func(c change) bool {
		h, held := f.held[heldKey(c)]
		held = held && mayBeHeld(c) && proto.Equal(&eventpb.Event{Payload: h.Payload}, &eventpb.Event{Payload: c.Payload})
		if held {
			c.target().reportHeld(h.reason, h.why)
			c.touch()
		}
		return held
	})
	if f.Fits == nil {
		return changes
	}
	var all []*policy.Policy
	compiled := map[string]*policy.Policy{}
	for _, c := range changes {
		if set := c.GetPolicySet(); mayStayOut(set) {
			if p, err := policy.CompileStored(set); err == nil { // otherwise the log refuses it, and says why
				all, compiled[c.name] = append(all, p), p
			}
		}
	}
	view := f.Log.View()
	if len(all) == 0 || (len(all) > 1 && f.Fits(view, all) == nil) {
		return changes
	}
	var fitting []*policy.Policy
	return slices.DeleteFunc(changes, func(c change) bool {
		p := compiled[c.name]
		if p == nil {
			return false
		}
		if err := f.Fits(view, append(slices.Clip(fitting), p)); err != nil {
			f.hold(c, reasonTooLarge, err)
			return true
		}
		fitting = append(fitting, p)
		return false
	})
}
