package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// statusPause is the least time between two rounds of the statusWriter.
	statusPause = 100 * time.Millisecond
	// statusWriters is how many requests it makes at once.
	statusWriters = 8
	// rewriteAfter is how long it waits before it writes the same status again: after an error, or because another
	// controller has undone it.
	rewriteAfter = 10 * time.Second
)

// objectStatus is the status in one version of a policy, a load balancer, a pool, an L2 policy or an object of BGP.
type objectStatus struct {
	resource        schema.GroupVersionResource // in the version that was read
	namespace, name string
	uid             types.UID
	version         string
	generation      int64
	conditions      []metav1.Condition

	// ingress is that of a Service. ownCondition says that varve has written its condition.
	ingress      []corev1.LoadBalancerIngress
	ownCondition bool

	// invalid says why an object of the other kinds cannot be read. valid is its condition Valid; nil until the follower
	// has compared this version with the log.
	invalid error
	valid   atomic.Pointer[metav1.Condition]

	// answered is the last update of this version that needs no second attempt. Only the statusWriter uses it.
	answered string
	// restsUntil is when the conditions that follow from all nodes are next compared, unless valid differs from restsWith.
	restsUntil time.Time
	restsWith  *metav1.Condition
}

func statusOf(resource schema.GroupVersionResource, o *unstructured.Unstructured) *objectStatus {
	return &objectStatus{
		resource: resource.GroupResource().WithVersion(o.GroupVersionKind().Version), namespace: o.GetNamespace(), name: o.GetName(),
		uid: o.GetUID(), version: o.GetResourceVersion(), generation: o.GetGeneration(), conditions: conditionsOf(o),
	}
}

// statusUpdate is the status that an object should have.
type statusUpdate struct {
	*objectStatus
	next    []metav1.Condition
	fields  map[string]any // besides the conditions
	changed bool
}

func (s *objectStatus) update() *statusUpdate {
	return &statusUpdate{objectStatus: s, next: slices.Clone(s.conditions), fields: map[string]any{}}
}

func (u *statusUpdate) set(kind string, status metav1.ConditionStatus, reason, message string) {
	message = strings.ToValidUTF8(message[:min(len(message), maxConditionBytes)], "")
	c := metav1.Condition{Type: kind, Status: status, Reason: reason, Message: message, ObservedGeneration: u.generation}
	u.changed = meta.SetStatusCondition(&u.next, c) || u.changed
}

// flag sets a condition that is True while there is a problem.
func (u *statusUpdate) flag(kind, reason, problem string) {
	if problem == "" {
		u.set(kind, metav1.ConditionFalse, reason, "")
	} else {
		u.set(kind, metav1.ConditionTrue, reason, problem)
	}
}

func (u *statusUpdate) remove(kind string) {
	u.changed = meta.RemoveStatusCondition(&u.next, kind) || u.changed
}

// content is equal for updates that differ only in their times.
func (u *statusUpdate) content() string {
	var text strings.Builder
	for _, c := range u.next {
		fmt.Fprintln(&text, c.Type, c.Status, c.Reason, c.Message, c.ObservedGeneration)
	}
	fields, _ := json.Marshal(u.fields) // they were read from JSON
	return text.String() + string(fields)
}

// statusWriter writes what the log says about policies, load balancers, pools, L2 policies and objects of BGP into their
// status. It writes only differences, and only into the version of an object that the log has.
type statusWriter struct {
	*Follower
	sources []*source
	awake   chan struct{}

	enforcement *enforcement
	// agreed is a View that has all that the follower knew when it was taken; nil while there is none.
	agreed atomic.Pointer[fsm.View]

	attempts map[types.UID]*attempt // of the last rewriteAfter
	secrets  map[string]secretCheck // by name
}

// attempt is a request to write a status.
type attempt struct {
	content string
	at      time.Time
}

func (f *Follower) newStatusWriter(sources []*source) *statusWriter {
	w := &statusWriter{
		Follower: f, sources: sources, awake: make(chan struct{}, 1), attempts: map[types.UID]*attempt{}, secrets: map[string]secretCheck{},
	}
	w.enforcement = f.newEnforcement(sourceNamed(sources, nodesName), w.wake)
	return w
}

// afterCatchUp starts a round if the log has caught up with Kubernetes. The follower's loop calls it with the result of
// [Follower.catchUp].
func (w *statusWriter) afterCatchUp(err error) {
	if err != nil || !w.caughtUp[servicesResource.Resource] || !w.caughtUp[poolsName] {
		w.agreed.Store(nil)
		return
	}
	w.agreed.Store(new(w.Log.View()))
	w.wake()
}

func (w *statusWriter) wake() {
	timing.Wake(w.awake)
}

func (w *statusWriter) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.awake:
		}
		if err := w.round(ctx); err != nil && ctx.Err() == nil {
			w.Logger.Warn("cannot write the status of an object to Kubernetes; trying again", "error", err)
		}
		timing.Sleep(ctx, statusPause) // the loop checks ctx
	}
}

// round writes each status that differs. It returns the first error.
func (w *statusWriter) round(ctx context.Context) error {
	maps.DeleteFunc(w.attempts, func(_ types.UID, a *attempt) bool { return time.Since(a.at) >= rewriteAfter })
	var writes errgroup.Group
	writes.SetLimit(statusWriters)
	for _, s := range w.sources {
		if _, isEdge := vip.FindKind(s.name); !isEdge && s.name != servicesResource.Resource && s.resource.Empty() {
			continue
		}
		view, due := w.agreed.Load(), s.feed("status")
		if view == nil {
			break
		}
		if s.name == servicesResource.Resource {
			due.followLog(*view, fsm.ChangeService)
		}
		for name := range due.take() { // a round can be long, so each object is looked up when it is its turn
			now, d := w.agreed.Load(), s.wanted(name)
			if d == nil || d.status == nil {
				continue
			}
			u := w.updateFor(ctx, now, d)
			waitsForItsRow := u == nil && now != nil && s.name == servicesResource.Resource
			if !waitsForItsRow {
				due.add(name)
			}
			if u == nil {
				continue
			}
			a := &attempt{u.content(), time.Now()}
			if last := w.attempts[u.uid]; a.content == u.answered || (last != nil && last.content == a.content) {
				continue
			}
			w.attempts[u.uid] = a
			writes.Go(func() error { return w.write(ctx, u, a) })
		}
	}
	return writes.Wait()
}

// updateFor returns nil if there is nothing to write now.
func (w *statusWriter) updateFor(ctx context.Context, view *fsm.View, d *desired) *statusUpdate {
	if view == nil {
		return nil
	}
	u := d.status.update()
	if d.status.resource == servicesResource {
		set := d.event.GetServiceSet()
		if u.ofService(*view); !u.changed || set == nil || !view.SameService(set) {
			return nil
		}
		return u
	}
	if d.object.isPolicy {
		w.enforcement.ofPolicy(u, *view, d)
	} else {
		w.ofEdgeObject(ctx, u, *view, d.event.GetEdgeSet())
	}
	if !u.changed {
		return nil
	}
	return u
}

func (w *statusWriter) write(ctx context.Context, u *statusUpdate, a *attempt) error {
	ctx, cancel := context.WithTimeout(ctx, requestsWithin)
	defer cancel()
	u.fields["conditions"] = u.next
	body, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": u.version}, "status": u.fields})
	if err == nil {
		_, err = w.Client.statuses.Resource(u.resource).Namespace(u.namespace).
			Patch(ctx, u.name, types.MergePatchType, body, metav1.PatchOptions{}, "status")
	}
	switch {
	case err == nil:
		u.answered = a.content
	case apierrors.IsConflict(err), apierrors.IsNotFound(err): // a newer version is on its way, or the definition has no status
		u.answered, a.content = a.content, ""
	default:
		return fmt.Errorf("%s %s: %w", u.resource.Resource, strings.TrimPrefix(u.namespace+"/"+u.name, "/"), err)
	}
	return nil
}
