package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/x/timing"
)

// tierGroup is the API group of ClusterNetworkPolicy and its predecessors. Administrators install their definitions,
// so these may come, change and go at any time.
const tierGroup = "policy.networking.k8s.io"

// clusterPolicies is the resource of ClusterNetworkPolicy. olderClusterPolicies has the same fields.
var (
	clusterPolicies      = schema.GroupVersionResource{Group: tierGroup, Version: "v1beta1", Resource: "clusternetworkpolicies"}
	olderClusterPolicies = clusterPolicies.GroupResource().WithVersion("v1alpha2")
)

const (
	// absentRetry is how often the follower asks for a kind that has no definition.
	absentRetry = 2 * time.Second
	// failedRetry is how long it waits after the API server has refused such a kind, or has failed.
	failedRetry = 10 * time.Second
)

// inServedVersion makes a request for a resource. If the API server lacks that version, it tries the older one.
func inServedVersion[T any](
	c *Client, resource schema.GroupVersionResource, request func(dynamic.NamespaceableResourceInterface) (T, error),
) (T, error) {
	answer, err := request(c.objects.Resource(resource))
	if resource == clusterPolicies && apierrors.IsNotFound(err) {
		return request(c.objects.Resource(olderClusterPolicies))
	}
	if resource.Resource == "ciliumcidrgroups" && apierrors.IsNotFound(err) { // before Cilium 1.18
		return request(c.objects.Resource(resource.GroupResource().WithVersion("v2alpha1")))
	}
	if resource.Group == admissionGroup && apierrors.IsNotFound(err) {
		return request(c.objects.Resource(resource.GroupResource().WithVersion("v1beta1")))
	}
	if k, ok := vip.FindKind(resource.Resource); ok && len(k.Versions) > 1 && apierrors.IsNotFound(err) {
		return request(c.objects.Resource(resource.GroupResource().WithVersion(k.Versions[1])))
	}
	return answer, err
}

// watch gives the source its objects, until ctx ends.
func (s *source) watch(ctx context.Context, logger *slog.Logger) {
	if s.off {
		s.switchOff()
		return
	}
	reflector := s.newReflector()
	if !s.mayBeAbsent {
		reflector.RunWithContext(ctx)
		return
	}
	// The reflector's own loop would log each attempt, and wait up to a minute between them.
	var absent bool
	var logged string
	for pause := time.Duration(0); timing.Sleep(ctx, pause); {
		_, err := s.lister.ListWithContext(ctx, metav1.ListOptions{Limit: 1})
		if err == nil {
			absent = false
			s.forbidden.Store(nil)
			err = reflector.ListAndWatchWithContext(ctx)
		}
		if apierrors.IsNotFound(err) {
			if err = nil; !absent {
				absent, err = true, s.Replace(nil, "")
			}
		}
		if err == nil || ctx.Err() != nil {
			pause, logged = absentRetry, ""
			s.forbidden.Store(nil)
			continue
		}
		pause = failedRetry
		if apierrors.IsForbidden(err) {
			err = fmt.Errorf("varve may not follow this kind; install the chart or manifest of this version: %w", err)
			s.forbidden.Store(&err)
			s.wake() // other kinds no longer wait for this one
		}
		if _, unreachable := errors.AsType[*url.Error](err); unreachable {
			pause = retryAfter // Services may be waiting for this kind
		}
		if logged != err.Error() {
			logged = err.Error()
			logger.Warn("cannot follow a kind of objects; what is in force stays in force", "kind", s.name, "error", err)
		}
	}
}
