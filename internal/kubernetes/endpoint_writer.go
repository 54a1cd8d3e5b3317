package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// endpointBatch is the largest number of writes in a round. So no write is based on old facts.
	endpointBatch = 100
	// endpointFailures is the number of failed writes that ends a round, and makes the writer wait.
	endpointFailures = 10
	// endpointBacklog is the number of waiting writes that `varve status` reports.
	endpointBacklog = 1000
	// The time before the same write is repeated doubles from retryAfter up to maxRepeatAfter. `varve status` reports an
	// object that needed the same write contestedAfter times.
	maxRepeatAfter = 32 * time.Second
	contestedAfter = 4

	replaceDefinition = "if Cilium no longer runs, `kubectl delete crd ciliumendpoints.cilium.io`, and varve installs its own"
)

var errStatusDropped = errors.New("the API server does not store its status as written; " + replaceDefinition)

// endpointWriter keeps a CiliumEndpoint for each pod that has an endpoint in the log. It writes only differences.
// It never changes the object of a pod that another network has connected, if Cilium wrote it.
type endpointWriter struct {
	*Follower
	pods  *source
	store endpointStore

	view fsm.View        // of the last comparison
	open map[string]bool // the objects that it has left to do, or that have a finding

	isolated isolatedIdentities
	wanted   map[string]wantedEndpoint
	writes   map[string]*endpointWrite // the last one of each object, while it matters
	forgetAt time.Time
}

type wantedEndpoint struct {
	podEndpoint
	sum endpointSum
}

// endpointWrite is a request that creates, changes or deletes an object.
type endpointWrite struct {
	want wantedEndpoint  // zero: delete it
	have *storedEndpoint // nil: create it

	result           endpointSum // what the API server made of want; a webhook may add labels
	err              error
	at               time.Time
	tries, successes int // with the same want
}

// writeEndpoints runs until ctx ends. If CiliumEndpoints are switched off, it looks after those of an earlier time.
func (f *Follower) writeEndpoints(ctx context.Context, pods *source) {
	defer f.endpointFindings.Store(nil)
	if !f.WriteEndpoints {
		f.removeEndpoints(ctx)
		return
	}
	w := &endpointWriter{Follower: f, pods: pods, isolated: isolatedIdentities{}, writes: map[string]*endpointWrite{}}
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { w.store.watch(ctx, f.Client) })
	for pause := statusPause; timing.Sleep(ctx, pause); {
		pause = w.round(ctx)
	}
}

// round writes some of the differences, and returns how long to wait for the next round.
func (w *endpointWriter) round(ctx context.Context) time.Duration {
	began := time.Now()
	due := w.compare(began)
	pause, failures := statusPause+4*time.Since(began), 0 // a large cluster must not keep a core busy
	for name, x := range due {
		x.at, x.err = time.Now(), w.write(ctx, name, x)
		x.tries++
		w.writes[name] = x
		if x.err != nil {
			failures++
			if failures == endpointFailures {
				return failedRetry
			}
		}
	}
	return pause
}

// compare returns the writes that are due, and publishes the findings. It looks only at what has changed or is open.
func (w *endpointWriter) compare(now time.Time) map[string]*endpointWrite {
	if !w.pods.ready() {
		return nil
	}
	w.findWanted(w.Log.View())

	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	var found []finding
	defer w.endpointFindings.Store(&found)
	if w.store.err != nil {
		found = append(found, endpointFinding("", w.store.err))
	}
	names := w.open
	w.open = map[string]bool{}
	if w.store.objects == nil {
		return nil // the next list brings all
	}
	maps.Copy(names, w.store.changed)
	if w.store.changed == nil {
		for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(w.wanted)), maps.Keys(w.store.objects)) {
			names[name] = true
		}
	}
	w.store.changed = map[string]bool{}
	rowvisits.Add(len(names))
	due, waiting := map[string]*endpointWrite{}, 0
	differs := func(name string, want wantedEndpoint, have *storedEndpoint) {
		x := endpointWrite{want: want, have: have}
		w.open[name] = true
		if last := w.writes[name]; last != nil && last.want.sum == want.sum {
			if last.err == nil && have != nil && have.sum == last.result {
				delete(w.open, name)
				return
			}
			if last.err != nil {
				found = append(found, endpointFinding(name, last.err))
			} else if last.successes >= contestedAfter {
				found = append(found,
					endpointFinding(name, errors.New("another program changes it again and again; stop that program, or set disableEndpointCRD=true")))
			}
			x.tries, x.successes = last.tries, last.successes
			if now.Sub(last.at) < min(retryAfter<<min(x.tries-1, 10), maxRepeatAfter) {
				return
			}
		}
		waiting++
		if len(due) < endpointBatch {
			due[name] = new(x)
		}
	}
	for name := range names {
		want, isWanted := w.wanted[name]
		switch have := w.store.objects[name]; {
		case !isWanted:
			if have != nil && have.mayBeDeleted() {
				differs(name, want, have)
			}
		case have == nil && want.pod.ending: // the garbage collector may have deleted it before its pod
		case have != nil && (have.sum == want.sum || have.ending):
		case have != nil && have.ciliums == want.pod.uid && want.endpoint.Adopted:
			w.open[name] = true
			found = append(found,
				endpointFinding(name, errors.New("it shows what Cilium does with the pod, not varve; if Cilium no longer runs, delete it")))
		default:
			differs(name, want, have)
		}
	}
	if waiting > endpointBacklog {
		found = append(found,
			endpointFinding("", fmt.Errorf("more than %d wait to be written; k8sClientRateLimit.qps sets the pace", endpointBacklog)))
	}
	w.forgetWrites(now)
	return due
}

// forgetWrites removes the writes that no longer matter. The caller holds the lock of the store.
func (w *endpointWriter) forgetWrites(now time.Time) {
	if now.Before(w.forgetAt) {
		return
	}
	maps.DeleteFunc(w.writes, func(name string, x *endpointWrite) bool {
		have := w.store.objects[name]
		rewrittenByServer := have != nil && have.sum != x.want.sum && have.sum == x.result
		return now.Sub(x.at) > 2*maxRepeatAfter && !rewrittenByServer
	})
	w.forgetAt = now.Add(timing.Paced(0, len(w.writes)))
}

// findWanted updates which objects should exist, and opens those that have changed.
func (w *endpointWriter) findWanted(view fsm.View) {
	if w.wanted == nil {
		w.wanted, w.open = map[string]wantedEndpoint{}, map[string]bool{}
	}
	changed := w.pods.feed("endpoints")
	changed.followLog(view, fsm.ChangeEndpoint)
	w.followPolicies(view, changed)
	w.view = view
	for name := range changed.take() {
		w.open[name] = true
		var e *fsm.Endpoint
		pod := w.pods.wanted(name)
		if pod != nil {
			e = endpointOfPod(view, pod)
		}
		if e == nil {
			delete(w.wanted, name)
		} else if now := (podEndpoint{pod, e, w.isolated.states(view, e)}); now != w.wanted[name].podEndpoint {
			w.wanted[name] = wantedEndpoint{now, sumOfEndpoint(now.object(view))}
		}
	}
}

// followPolicies adds to a feed the pods that may be isolated otherwise than at the last comparison.
func (w *endpointWriter) followPolicies(view fsm.View, changed *feed) {
	changes, known := view.ChangesSince(w.view)
	namespaces := map[string]bool{} // "": all
	if !known {
		namespaces[""] = true
	}
	for _, c := range changes {
		switch c.Kind {
		case fsm.ChangePolicy:
			namespaces[c.Policy().Namespace] = true
		case fsm.ChangeIdentity: // a number can be given to other labels
			delete(w.isolated, c.Identity())
		case fsm.ChangeNode:
			was, had := w.view.Node(c.Name())
			is, has := view.Node(c.Name())
			if had && has && dropsOtherwise(was, is) {
				namespaces[""] = true
			}
		}
	}
	for namespace := range namespaces {
		clear(w.isolated)
		if namespace == "" {
			changed.addAll()
			continue
		}
		for e := range view.EndpointsIn(namespace) {
			changed.add(e.Ref.String())
		}
	}
}

func dropsOtherwise(a, b *fsm.Node) bool {
	return a.Enforcement != b.Enforcement || a.AuditMode != b.AuditMode
}

// write sends one request. It changes or deletes only the version that was compared.
func (w *endpointWriter) write(ctx context.Context, key string, x *endpointWrite) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestsWithin)
	defer cancel()
	namespace, name, _ := strings.Cut(key, "/")
	objects := w.Client.endpoints.Resource(endpointsResource).Namespace(namespace)
	var result *unstructured.Unstructured
	switch {
	case x.want.pod == nil:
		err = objects.Delete(ctx, name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{ResourceVersion: &x.have.version}})
	case x.have == nil:
		result, err = objects.Create(ctx, x.want.object(w.view), metav1.CreateOptions{})
	default:
		o := x.want.object(w.view)
		set := func(path string, value any) any { return map[string]any{"op": "add", "path": path, "value": value} }
		patch, _ := json.Marshal([]any{ // they are made of JSON's types
			set("/metadata/resourceVersion", x.have.version), set("/metadata/labels", o.GetLabels()),
			set("/metadata/ownerReferences", o.GetOwnerReferences()), set("/status", o.Object["status"]),
		})
		result, err = objects.Patch(ctx, name, types.JSONPatchType, patch, metav1.PatchOptions{})
	}
	isOutdated := apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) || apierrors.IsNotFound(err)
	if isOutdated || apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		return nil // a watch brings the news
	}
	if err != nil {
		return err
	}
	x.successes++
	if result != nil {
		x.result = sumOfEndpoint(result)
		if x.result.status != x.want.sum.status {
			return errStatusDropped
		}
	}
	return nil
}

// endpointFinding is about one object, or about all if key is "".
func endpointFinding(key string, err error) finding {
	namespace, name, _ := strings.Cut(key, "/")
	f := finding{problemStaleEndpoint, corev1.ObjectReference{Kind: endpointKind, Namespace: namespace, Name: name}, err.Error()}
	if key == "" {
		f.about.Kind = endpointsResource.Resource
	}
	if apierrors.IsForbidden(err) {
		f.message += "; the chart gives varve the rights with disableEndpointCRD=false"
	}
	return f
}
