package kubernetes

import (
	"context"
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/internal/x/timing"
)

// removeEndpoints deletes the CiliumEndpoints from the time when they were switched on. The chart takes the rights for
// that away. Then it reports a CRD that varve has installed, until that is gone or ctx ends.
func (f *Follower) removeEndpoints(ctx context.Context) {
	for range timing.Every(ctx, foreignEvery) {
		d, err := f.Client.objects.Resource(definitionsResource).Get(ctx, endpointsResource.GroupResource().String(), metav1.GetOptions{})
		if err == nil {
			if err = f.Client.deleteEndpoints(ctx); err != nil && d.GetLabels()[writtenLabel] != "" {
				f.endpointFindings.Store(&[]finding{endpointFinding("", errors.New(
					"they are switched off (disableEndpointCRD), and no longer updated; "+
						"remove them with `kubectl delete crd ciliumendpoints.cilium.io`"))})
				continue
			}
		}
		if err == nil || apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
			return
		}
	}
}

// deleteEndpoints deletes the CiliumEndpoints that varve has written.
func (c *Client) deleteEndpoints(ctx context.Context) error {
	objects := c.statuses.Resource(endpointsResource) // one request at a time is limit enough
	for options := (metav1.ListOptions{LabelSelector: writtenLabel, Limit: endpointBatch}); ; {
		list, err := objects.List(ctx, options)
		if err != nil {
			return fmt.Errorf("list CiliumEndpoints: %w", err)
		}
		for i := range list.Items {
			o := &list.Items[i]
			if storedEndpointOf(o).ciliums != "" {
				continue
			}
			err := objects.Namespace(o.GetNamespace()).Delete(ctx, o.GetName(), *metav1.NewRVDeletionPrecondition(o.GetResourceVersion()))
			if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
				return fmt.Errorf("delete CiliumEndpoint %s/%s: %w", o.GetNamespace(), o.GetName(), err)
			}
		}
		options.Continue = list.GetContinue()
		if options.Continue == "" {
			return nil
		}
	}
}
