package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/timing"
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

	// These are what the last comparison saw. pending says that it left something to do.
	view              fsm.View
	podsSeen, objSeen uint64
	pending           bool

	isolated isolatedIdentities
	wanted   map[string]wantedEndpoint
	writes   map[string]*endpointWrite // the last one of each object, while it matters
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

// compare returns the writes that are due, and publishes the findings. It returns at once if nothing has changed.
func (w *endpointWriter) compare(now time.Time) map[string]*endpointWrite {
	view, podsSeen := w.Log.View(), w.pods.changes()
	if !w.pods.ready() {
		return nil
	}
	changed := w.wanted == nil || podsSeen != w.podsSeen ||
		view.MayDiffer(w.view, fsm.ChangeEndpoint, fsm.ChangeIdentity, fsm.ChangePolicy, fsm.ChangeNode)
	if changed {
		w.findWanted(view)
	}
	w.view, w.podsSeen = view, podsSeen

	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	if !changed && !w.pending && w.objSeen == w.store.seen {
		return nil
	}
	w.objSeen = w.store.seen
	var found []finding
	defer w.endpointFindings.Store(&found)
	if w.store.err != nil {
		found = append(found, endpointFinding("", w.store.err))
	}
	if w.store.objects == nil {
		return nil
	}
	due, waiting := map[string]*endpointWrite{}, 0
	differs := func(name string, want wantedEndpoint, have *storedEndpoint) {
		x := endpointWrite{want: want, have: have}
		if last := w.writes[name]; last != nil && last.want.sum == want.sum {
			if last.err == nil && have != nil && have.sum == last.result {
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
				w.pending = true
				return
			}
		}
		waiting++
		if len(due) < endpointBatch {
			due[name], w.pending = new(x), true
		}
	}
	w.pending = false
	for name, want := range w.wanted {
		switch have := w.store.objects[name]; {
		case have == nil && want.pod.ending: // the garbage collector may have deleted it before its pod
		case have != nil && (have.sum == want.sum || have.ending):
		case have != nil && have.ciliums == want.pod.uid && want.endpoint.Adopted:
			found = append(found,
				endpointFinding(name, errors.New("it shows what Cilium does with the pod, not varve; if Cilium no longer runs, delete it")))
		default:
			differs(name, want, have)
		}
	}
	for name, have := range w.store.objects {
		mayDelete := have.own && have.ciliums == "" && !have.ending
		if _, ok := w.wanted[name]; !ok && mayDelete {
			differs(name, wantedEndpoint{}, have)
		}
	}
	if waiting > endpointBacklog {
		found = append(found,
			endpointFinding("", fmt.Errorf("more than %d wait to be written; k8sClientRateLimit.qps sets the pace", endpointBacklog)))
	}
	maps.DeleteFunc(w.writes, func(name string, x *endpointWrite) bool {
		have := w.store.objects[name]
		rewrittenByServer := have != nil && have.sum != x.want.sum && have.sum == x.result
		return now.Sub(x.at) > 2*maxRepeatAfter && !rewrittenByServer
	})
	return due
}

// findWanted computes which objects should exist.
func (w *endpointWriter) findWanted(view fsm.View) {
	if w.wanted != nil && view.MayDiffer(w.view, fsm.ChangePolicy) {
		clear(w.isolated)
	}
	maps.DeleteFunc(w.isolated, func(id uint32, _ [2]bool) bool { // a number can be given to other labels
		now, ok := view.Identity(id)
		return !ok || now.Revision > w.view.Revision()
	})
	pods := make(map[string]*desired, len(w.wanted))
	w.pods.each(func(name string, pod *desired) { pods[name] = pod })
	wanted := make(map[string]wantedEndpoint, len(pods))
	for name, pod := range pods {
		e := endpointOfPod(view, pod)
		if e == nil {
			continue
		}
		want := w.wanted[name]
		if now := (podEndpoint{pod, e, w.isolated.states(view, e)}); now != want.podEndpoint {
			want = wantedEndpoint{now, sumOfEndpoint(now.object(view))}
		}
		wanted[name] = want
	}
	w.wanted = wanted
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
