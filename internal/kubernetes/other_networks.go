package kubernetes

import (
	"context"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// PodCIDRs implements [orchestrator.NetworkSource].
func (c *Client) PodCIDRs(ctx context.Context) (all []netip.Prefix, err error) {
	for n, err := range c.listNodes(ctx, fromCache, "") {
		if err != nil {
			return nil, err
		}
		for _, text := range n.Spec.PodCIDRs {
			if cidr, err := netip.ParsePrefix(text); err == nil { // the API server has checked them
				all = append(all, cidr.Masked())
			}
		}
	}
	return all, nil
}

// HostPods implements [orchestrator.NetworkSource].
func (c *Client) HostPods(ctx context.Context, node string) (names []string, err error) {
	pods, err := c.podsOn(ctx, node)
	for _, p := range pods {
		ended := p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
		if !p.Spec.HostNetwork || ended {
			continue
		}
		names = append(names, p.Labels["app"], p.Labels["k8s-app"])
		for _, container := range p.Spec.Containers {
			names = append(names, container.Name)
		}
	}
	return names, err
}
