package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/varve-net/varve/internal/x/timing"
)

// storedEndpoint is what the follower keeps of a CiliumEndpoint in the API server.
type storedEndpoint struct {
	sum     endpointSum
	version string
	own     bool      // it has writtenLabel
	ciliums types.UID // the pod for which Cilium has written it; else ""
	ending  bool      // it is deleted, and waits for a finalizer
}

func (s *storedEndpoint) mayBeDeleted() bool { return s.own && s.ciliums == "" && !s.ending }

func storedEndpointOf(o *unstructured.Unstructured) *storedEndpoint {
	s := &storedEndpoint{
		sum:     sumOfEndpoint(o),
		version: o.GetResourceVersion(),
		own:     o.GetLabels()[writtenLabel] != "",
		ending:  o.GetDeletionTimestamp() != nil,
	}
	node, _, _ := unstructured.NestedString(o.Object, "status", "networking", "node") // varve's objects lack it
	owners := o.GetOwnerReferences()
	if i := slices.IndexFunc(owners, func(r metav1.OwnerReference) bool { return r.Kind == "Pod" }); node != "" && i >= 0 {
		s.ciliums = owners[i].UID
	}
	return s
}

// endpointStore has the CiliumEndpoints of the API server. It is the only watch of them in the cluster.
type endpointStore struct {
	mu      sync.Mutex
	objects map[string]*storedEndpoint // nil while they are not known
	changed map[string]bool            // since the writer has last looked; nil: all
	err     error                      // why they cannot be watched
}

var _ cache.ReflectorStore = (*endpointStore)(nil)

// Add implements cache.Store.
func (s *endpointStore) Add(object any) error { return s.Update(object) }

// Update implements cache.Store.
func (s *endpointStore) Update(object any) error {
	if o, ok := object.(*unstructured.Unstructured); ok {
		stored := storedEndpointOf(o)
		name := cache.MetaObjectToName(o).String()
		s.changeOne(name, func() { s.objects[name] = stored })
	}
	return nil
}

// Delete implements cache.Store.
func (s *endpointStore) Delete(object any) error {
	name, err := nameOf(object)
	s.changeOne(name, func() { delete(s.objects, name) })
	return err
}

// Replace implements cache.Store.
func (s *endpointStore) Replace(objects []any, _ string) error {
	all := make(map[string]*storedEndpoint, len(objects))
	for _, object := range objects {
		if o, ok := object.(*unstructured.Unstructured); ok {
			all[cache.MetaObjectToName(o).String()] = storedEndpointOf(o)
		}
	}
	s.change(func() { s.objects, s.changed = all, nil })
	return nil
}

// Resync implements cache.Store. It does nothing.
func (s *endpointStore) Resync() error { return nil }

func (s *endpointStore) change(fn func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
}

func (s *endpointStore) changeOne(name string, fn func()) {
	s.change(func() {
		fn()
		if s.changed != nil {
			s.changed[name] = true
		}
	})
}

// watch keeps the store up to date until ctx ends. It installs the CRD whenever that is missing, and changes none that exists.
func (s *endpointStore) watch(ctx context.Context, c *Client) {
	lister := withoutCache(c.lister(endpointsResource))
	start := lister.WatchFuncWithContext
	var watchErr error // the reflector only logs it
	lister.WatchFuncWithContext = func(ctx context.Context, options metav1.ListOptions) (w watch.Interface, err error) {
		w, err = start(ctx, options)
		s.change(func() { watchErr, s.err = err, err })
		return w, err
	}
	backoff := timing.Backoff{First: definitionRetry, Max: failedRetry}
	for pause := backoff.Next(); timing.Sleep(ctx, pause); {
		_, err := lister.ListWithContext(ctx, metav1.ListOptions{Limit: 1})
		switch {
		case err == nil:
			err = cache.NewReflectorWithOptions(lister, nil, s, reflectorOptions(endpointsResource.Resource)).ListAndWatchWithContext(ctx)
			s.change(func() { err, watchErr = errors.Join(err, watchErr), nil })
			backoff = timing.Backoff{First: retryAfter, Max: failedRetry}
			if err != nil && !apierrors.IsNotFound(err) {
				backoff.First = failedRetry // a list of all objects is expensive
			}
			pause = backoff.Next()
		case apierrors.IsNotFound(err):
			_, err = c.objects.Resource(definitionsResource).Create(ctx, endpointDefinition(), metav1.CreateOptions{})
			if apierrors.IsAlreadyExists(err) {
				err = fmt.Errorf("their CRD does not serve %s; %s", endpointsResource.Version, replaceDefinition)
			}
		}
		if err != nil {
			pause = backoff.Next()
		}
		s.change(func() { s.objects, s.err = nil, err })
	}
}
