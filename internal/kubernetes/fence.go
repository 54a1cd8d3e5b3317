package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// fencePause is the least time between two rounds of a fence. A round that takes long is followed by a pause of
	// fenceRest times as long.
	fencePause = 200 * time.Millisecond
	fenceRest  = 2
	// watchWithin is how long a watch may take to deliver what a list has.
	watchWithin = 3 * time.Second
	watchPoll   = 5 * time.Millisecond

	onlyMetadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1," +
		"application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
)

// fence keeps a new pod out of the log until the namespaces and policies that are older than it are there (ADR 104). Each
// kind has a watch of its own, which may be late by any time. So the fence lists the versions of these objects after the
// pod has arrived, and waits until the watches have delivered them. One round serves all pods that wait.
type fence struct {
	*Follower
	sources []*source // those that decide a pod's policy
	wake    func()    // wakes the follower
	wanted  chan struct{}
	// passed is when the last successful round began.
	passed atomic.Pointer[time.Time]

	// open is a time such that the log has all that was older. Only the follower's loop uses it.
	open time.Time
}

func (f *Follower) newFence(sources []*source, wake func()) *fence {
	x := &fence{Follower: f, sources: sources, wake: wake, wanted: make(chan struct{}, 1)}
	x.passed.Store(new(time.Time))
	return x
}

// holds reports whether a new pod must wait. Then it asks for a round.
func (x *fence) holds(pod *desired) bool {
	if pod.arrived.Before(x.open) {
		return false
	}
	if !pod.arrived.Before(*x.passed.Load()) {
		timing.Wake(x.wanted)
	}
	return true
}

// prepare must be called before the follower appends the changes of the fence's sources, and its result after that.
func (x *fence) prepare() (appended func()) {
	if x == nil {
		return func() {}
	}
	passed := *x.passed.Load()
	return func() {
		if !slices.ContainsFunc(x.sources, x.holdsBack) {
			x.open = passed
		}
	}
}

// holdsBack reports whether a source keeps changes of policies from the log: deletions that it doubts, or policies that
// wait for the list of Nodes.
func (x *fence) holdsBack(s *source) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.name == namespacesResource.Resource {
		return false
	}
	return s.doubts > 0 || (x.outer == nil && len(s.dirty) > 0)
}

func (x *fence) run(ctx context.Context) {
	for said := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-x.wanted:
		}
		began := time.Now()
		var round errgroup.Group
		for _, s := range x.sources {
			round.Go(func() error { return x.await(ctx, s) })
		}
		if err := round.Wait(); err == nil {
			x.passed.Store(&began)
			said = ""
		} else if ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			x.Logger.Warn("new pods wait, since older policies may be missing", "error", err)
		}
		select {
		case <-x.wanted: // pods that this round does not cover ask again
		default:
		}
		x.wake()
		timing.Sleep(ctx, min(max(fencePause, fenceRest*time.Since(began)), watchWithin))
	}
}

// await returns nil when a source has had each object as it is now.
func (x *fence) await(ctx context.Context, s *source) error {
	s.remember(map[string][]string{})
	defer s.remember(nil)
	versions, err := x.Client.versions(ctx, s.resource)
	switch {
	case apierrors.IsForbidden(err) && s.mayBeAbsent:
		return nil // the survey reports it
	case err != nil && !apierrors.IsNotFound(err):
		return fmt.Errorf("%s: %w", s.name, err)
	case err != nil && !s.mayBeAbsent && !s.ready():
		return nil // its definition could not be installed
	}
	ctx, cancel := context.WithTimeout(ctx, watchWithin)
	defer cancel()
	for !s.ready() {
		if !timing.Sleep(ctx, watchPoll) {
			return fmt.Errorf("%s: their list has not arrived yet", s.name)
		}
	}
	s.each(func(name string, _ *desired) {
		if _, ok := versions[name]; !ok {
			versions[name] = ""
		}
	})
	for s.dropSeen(versions); len(versions) > 0; s.dropSeen(versions) {
		if !timing.Sleep(ctx, watchPoll) {
			return fmt.Errorf("%s: the API server's watch has not delivered %s", s.name, slices.Min(slices.Collect(maps.Keys(versions))))
		}
	}
	return nil
}

// remember makes the source collect the versions that it replaces; nil: no longer.
func (s *source) remember(replaced map[string][]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replaced = replaced
}

// dropSeen deletes the versions that the source has, or has had since [source.remember].
func (s *source) dropSeen(versions map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(versions, func(name, version string) bool {
		return s.versionOf(name) == version || slices.Contains(s.replaced[name], version)
	})
}

// versionOf returns "" for an object that the source lacks. The caller must hold the lock.
func (s *source) versionOf(name string) string {
	if w := s.wants[name]; w != nil {
		return w.version
	}
	return ""
}

// versions returns the resourceVersion of each object of a kind, by name. The request has no resourceVersion itself, so
// the answer is the newest.
func (c *Client) versions(ctx context.Context, of schema.GroupVersionResource) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestsWithin)
	defer cancel()
	prefix := "/apis"
	if of.Group == "" {
		prefix = "/api"
	}
	var list metav1.PartialObjectMetadataList
	err := c.core.Get().AbsPath(prefix, of.Group, of.Version, of.Resource).SetHeader("Accept", onlyMetadata).Do(ctx).Into(&list)
	if of == clusterPolicies && apierrors.IsNotFound(err) {
		return c.versions(ctx, olderClusterPolicies)
	}
	versions := make(map[string]string, len(list.Items))
	for i := range list.Items {
		name, _ := nameOf(&list.Items[i]) // it has metadata
		versions[name] = list.Items[i].ResourceVersion
	}
	return versions, err
}
