package kubernetes

import (
	"context"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
)

const (
	// maxPodGets is the largest number of pods that are read one by one.
	maxPodGets = 50
	// podsPerPage limits the memory for a list of all pods.
	podsPerPage = "500"
)

// LocatePods implements [orchestrator.PodLocator].
func (c *Client) LocatePods(ctx context.Context, refs []fsm.EndpointRef, all bool) (found []orchestrator.Pod, err error) {
	add := func(p *corev1.Pod) {
		w, addrs := workloadOf(p), addressesOf(p)
		if w != nil && len(addrs) > 0 {
			found = append(found, orchestrator.Pod{
				Ref:       fsm.EndpointRef{Namespace: p.Namespace, Name: p.Name},
				UID:       w.Uid,
				Node:      w.Node,
				Addresses: addrs,
			})
		}
	}
	if all || len(refs) > maxPodGets {
		err = c.eachPod(ctx, add)
		return found, err
	}
	for _, ref := range refs {
		p := &corev1.Pod{}
		err := c.core.Get().Namespace(ref.Namespace).Resource("pods").Name(ref.Name).Do(ctx).Into(p)
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("pod %s: %w", ref, err)
		}
		add(p)
	}
	return found, nil
}

func (c *Client) eachPod(ctx context.Context, visit func(*corev1.Pod)) error {
	for next := ""; ; {
		var page corev1.PodList
		if err := c.core.Get().Resource("pods").Param("limit", podsPerPage).Param("continue", next).Do(ctx).Into(&page); err != nil {
			return fmt.Errorf("pods: %w", err)
		}
		for i := range page.Items {
			visit(&page.Items[i])
		}
		next = page.Continue
		if next == "" {
			return nil
		}
	}
}

var serviceCIDRs = schema.GroupVersionResource{Group: "networking.k8s.io", Version: "v1", Resource: "servicecidrs"}

// apiServerService names the API server's Service, and the ServiceCIDR with the ranges of its flags.
const apiServerService = "kubernetes"

// ServiceFamilies implements [orchestrator.Orchestrator]. Before Kubernetes 1.33 there is no ServiceCIDR. The API
// server's Service has only the first family, so the addresses of the Node count too.
func (c *Client) ServiceFamilies(ctx context.Context, node string) (addrs []netip.Addr, err error) {
	o, err := c.objects.Resource(serviceCIDRs).Get(ctx, apiServerService, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
		return c.familiesWithoutServiceCIDR(ctx, node)
	}
	if err != nil {
		return nil, fmt.Errorf("ServiceCIDR %s: %w", apiServerService, err)
	}
	cidrs, _, err := unstructured.NestedStringSlice(o.Object, "spec", "cidrs")
	for _, text := range cidrs {
		if cidr, err := netip.ParsePrefix(text); err == nil { // the API server has checked them
			addrs = append(addrs, cidr.Addr())
		}
	}
	return addrs, err
}

func (c *Client) familiesWithoutServiceCIDR(ctx context.Context, node string) ([]netip.Addr, error) {
	n := &corev1.Node{}
	if err := c.core.Get().Resource("nodes").Name(node).Do(ctx).Into(n); err != nil {
		return nil, fmt.Errorf("node %s: %w", node, err)
	}
	s := &corev1.Service{}
	if err := c.core.Get().Namespace(metav1.NamespaceDefault).Resource("services").Name(apiServerService).Do(ctx).Into(s); err != nil {
		return nil, fmt.Errorf("service %s: %w", apiServerService, err)
	}
	first, err := netip.ParseAddr(s.Spec.ClusterIP)
	if err != nil {
		return nil, fmt.Errorf("service %s: spec.clusterIP: %w", apiServerService, err)
	}
	return append(internalAddresses(n), first), nil
}
