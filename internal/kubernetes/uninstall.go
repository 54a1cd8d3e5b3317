package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/varve-net/varve/internal/x/timing"
)

// ErrInstalled says that FinishUninstall has removed nothing, because objects of varve's chart exist.
var ErrInstalled = errors.New("varve is installed")

// cleanupGate is in the nodeSelector of the DaemonSet varve-cleanup, and no node has it. So that DaemonSet has no pods
// if somebody applies the chart's hooks like other objects.
const cleanupGate = "varve.net/cleanup"

var daemonSetsResource = schema.GroupVersionResource{Group: "apps", Version: "v1", Resource: "daemonsets"}

// FinishUninstall lets the DaemonSet varve-cleanup run on each node that had varve, and removes what
// agents have written to Kubernetes. It returns the nodes that do not answer. The Secret and the Nodes' annotations lead
// to the history, so they stay unless forget is set. While varve is installed, it returns ErrInstalled.
func (c *Client) FinishUninstall(ctx context.Context, forget bool) (skipped []string, err error) {
	nodes, err := c.cleanNodes(ctx)
	if err != nil {
		return nil, err
	}
	var errs []error
	done := func(err error) {
		if !apierrors.IsNotFound(err) {
			errs = append(errs, err)
		}
	}
	for i := range nodes {
		n := &nodes[i]
		if !answers(n) {
			skipped = append(skipped, n.Name)
		}
		for _, condition := range n.Status.Conditions {
			if condition.Reason == reasonUp || condition.Type == conditionStuck {
				body := fmt.Appendf(nil, `{"status": {"conditions": [{"type": %q, "$patch": "delete"}]}}`, condition.Type)
				done(c.core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(n.Name).SubResource("status").Body(body).Do(ctx).Error())
			}
		}
		if forget {
			body := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: null}}}`, markAnnotation)
			done(c.core.Patch(types.MergePatchType).Resource("nodes").Name(n.Name).Body(body).Do(ctx).Error())
		}
	}
	for _, name := range []string{followerLease, warnerLease} {
		done(c.coordination.Delete().Namespace(c.namespace).Resource("leases").Name(name).Do(ctx).Error())
	}
	if forget {
		done(c.core.Delete().Namespace(c.namespace).Resource("secrets").Name(secretName).Do(ctx).Error())
	}
	if err := c.deleteEndpoints(ctx); !apierrors.IsForbidden(err) { // it has the rights only if they are switched on
		done(err)
	}
	return skipped, errors.Join(errs...)
}

// cleanNodes runs the pods of varve-cleanup until they have succeeded, and returns the nodes on which varve has run.
func (c *Client) cleanNodes(ctx context.Context) (nodes []corev1.Node, err error) {
	opened := false
	defer func() {
		if opened { // pods that stayed would clean up under the next installation, when their node restarts
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
			defer cancel()
			if closing := c.setCleanupGate(ctx, `"never"`); closing != nil && !apierrors.IsNotFound(closing) {
				err = fmt.Errorf("delete daemonset/varve-cleanup before you install varve again: %w", closing)
			}
		}
	}()
	var reason error
	for range timing.Every(ctx, pause) {
		var waiting []string
		if err = c.checkUninstalled(ctx); errors.Is(err, ErrInstalled) {
			return nil, err
		}
		if err == nil {
			opened, err = true, c.setCleanupGate(ctx, "null")
		}
		if err == nil {
			nodes, waiting, err = c.uncleaned(ctx)
		}
		switch {
		case err == nil && len(waiting) == 0:
			return nodes, nil
		case err == nil:
			reason = fmt.Errorf("run `varve cleanup` on %s", strings.Join(waiting, ", "))
		case ctx.Err() == nil || reason == nil:
			reason = err
		}
	}
	return nil, fmt.Errorf("varve is not removed from all nodes: %w", reason)
}

// checkUninstalled returns nil if the chart's objects are gone. It looks at several, since users replace a DaemonSet by deleting it.
func (c *Client) checkUninstalled(ctx context.Context) error {
	for _, objects := range []dynamic.ResourceInterface{
		c.objects.Resource(corev1.SchemeGroupVersion.WithResource("serviceaccounts")).Namespace(c.namespace),
		c.objects.Resource(schema.GroupVersionResource{Group: "rbac.authorization.k8s.io", Version: "v1", Resource: "clusterrolebindings"}),
		c.objects.Resource(daemonSetsResource).Namespace(c.namespace),
	} {
		switch o, err := objects.Get(ctx, "varve", metav1.GetOptions{}); {
		case err == nil && o.GetDeletionTimestamp() == nil:
			return fmt.Errorf("%w: the %s varve exists", ErrInstalled, o.GetKind())
		case err != nil && !apierrors.IsNotFound(err):
			return err
		}
	}
	return nil
}

// setCleanupGate sets cleanupGate to a JSON value.
func (c *Client) setCleanupGate(ctx context.Context, value string) error {
	body := fmt.Appendf(nil, `{"spec": {"template": {"spec": {"nodeSelector": {%q: %s}}}}}`, cleanupGate, value)
	_, err := c.objects.Resource(daemonSetsResource).Namespace(c.namespace).
		Patch(ctx, "varve-cleanup", types.MergePatchType, body, metav1.PatchOptions{})
	return err
}

// uncleaned returns the nodes on which varve has run. waiting describes those that answer and still have it.
func (c *Client) uncleaned(ctx context.Context) (ran []corev1.Node, waiting []string, err error) {
	var nodes corev1.NodeList
	var pods corev1.PodList
	if err := errors.Join(c.core.Get().Resource("nodes").Do(ctx).Into(&nodes),
		c.core.Get().Namespace(c.namespace).Resource("pods").Param("labelSelector", "k8s-app=varve-cleanup").Do(ctx).Into(&pods)); err != nil {
		return nil, nil, err
	}
	clean, failure := map[string]bool{}, map[string]string{}
	for i := range pods.Items {
		p := &pods.Items[i]
		if p.DeletionTimestamp != nil { // of an earlier attempt
			continue
		}
		clean[p.Spec.NodeName] = p.Status.Phase == corev1.PodRunning
		for _, s := range p.Status.InitContainerStatuses {
			if ended := s.LastTerminationState.Terminated; ended != nil {
				failure[p.Spec.NodeName] = fmt.Sprintf(" (%s)", strings.TrimSpace(ended.Message))
			}
		}
	}
	for i := range nodes.Items {
		n := &nodes.Items[i]
		if m := machineOf(n); m.Ran || m.Mark != nil {
			ran = append(ran, *n)
			if !clean[n.Name] && answers(n) {
				waiting = append(waiting, n.Name+failure[n.Name])
			}
		}
	}
	return ran, waiting, nil
}

// answers reports whether a node's kubelet reports. Without a network it says that the node is not ready.
func answers(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status != corev1.ConditionUnknown
	})
}
