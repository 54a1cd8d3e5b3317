package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// secretName is the name of the Secret with which nodes find each other. The node that creates it starts the
// cluster.
const secretName = "varve-cluster"

// Keys of the Secret's data.
const (
	keyFounder   = "founder"   // name of the node that starts the cluster
	keyAuthority = "authority" // a token without rights, which identifies the cluster's authority
	keyAddresses = "addresses" // "HOST:PORT" of nodes that accept new nodes, one in each line
)

const (
	controlPlaneLabel = orchestrator.ControlPlaneLabel
	// NodeTokenPath is the file in the pod with the token that is bound to its node. Audience is the token's
	// audience.
	NodeTokenPath = "/var/run/secrets/varve.net/token"
	Audience      = "varve.net"
	// pause is how often to check for something that others must do first.
	pause = 2 * time.Second
)

// Node asks Kubernetes about a node. The node may vote if it belongs to the control plane, or has the label of
// [Client.SelectVoters]. Without that setting, all nodes may vote if a cloud hides the control plane.
// Its addresses are those of the type InternalIP.
// If ranged is true, it waits until the node has address ranges for its
// pods.
func (c *Client) Node(ctx context.Context, name string, ranged bool, logger *slog.Logger) (orchestrator.Machine, error) {
	var n corev1.Node
	for logged := false; ; {
		n = corev1.Node{}
		if err := c.core.Get().Resource("nodes").Name(name).Do(ctx).Into(&n); err != nil {
			return orchestrator.Machine{}, fmt.Errorf("node %s: %w", name, err)
		}
		if !ranged || len(n.Spec.PodCIDRs) > 0 {
			break
		}
		if !logged {
			logged = true
			logger.Warn("waiting for Kubernetes to give this node a range for its pods (spec.podCIDRs); "+
				"if it gives none, as without --allocate-node-cidrs of the controller manager, set ipam.mode to cluster-pool", "node", name)
		}
		if !timing.Sleep(ctx, pause) {
			return orchestrator.Machine{}, ctx.Err()
		}
	}
	_, control := n.Labels[controlPlaneLabel]
	out := orchestrator.Machine{Zone: n.Labels[corev1.LabelTopologyZone], Votes: c.voterLabel.Selects(n.Labels), APIServer: control, Addresses: internalAddresses(&n)}
	for _, text := range n.Spec.PodCIDRs {
		r, err := netip.ParsePrefix(text)
		if err != nil {
			return orchestrator.Machine{}, fmt.Errorf("node %s: spec.podCIDRs: %w", name, err)
		}
		out.Ranges = append(out.Ranges, r)
	}
	if !control && c.voterLabel == "" {
		var others corev1.NodeList
		if err := c.core.Get().Resource("nodes").Param("labelSelector", controlPlaneLabel).Param("limit", "1").Do(ctx).Into(&others); err != nil {
			return orchestrator.Machine{}, fmt.Errorf("nodes: %w", err)
		}
		out.Votes = len(others.Items) == 0
	}
	return out, nil
}

func internalAddresses(n *corev1.Node) (all []netip.Addr) {
	for _, a := range n.Status.Addresses {
		if addr, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP {
			all = append(all, addr.Unmap())
		}
	}
	return all
}

// Invitation returns how a node joins the cluster, or nil if it should start the cluster itself. While
// another node starts the cluster, it waits. Only a node that may vote can start one.
func (c *Client) Invitation(ctx context.Context, node string, votes bool, logger *slog.Logger) (*orchestrator.Invitation, error) {
	for logged := false; ; {
		s := &corev1.Secret{}
		err := c.core.Get().Namespace(c.namespace).Resource("secrets").Name(secretName).Do(ctx).Into(s)
		if apierrors.IsNotFound(err) && votes {
			s = &corev1.Secret{
				ObjectMeta: metav1.ObjectMeta{Name: secretName, Namespace: c.namespace}, Data: map[string][]byte{keyFounder: []byte(node)},
			}
			err = c.core.Post().Namespace(c.namespace).Resource("secrets").Body(s).Do(ctx).Error()
		}
		switch {
		case apierrors.IsAlreadyExists(err):
		case apierrors.IsNotFound(err):
			if !logged {
				logged = true
				logger.Info("waiting until a node of the control plane starts the cluster, since this node does not vote")
			}
		case err != nil:
			return nil, fmt.Errorf("secret %s/%s: %w", c.namespace, secretName, err)
		case len(s.Data[keyAuthority]) > 0:
			token, err := os.ReadFile(NodeTokenPath)
			return &orchestrator.Invitation{
				Addresses: strings.Fields(string(s.Data[keyAddresses])),
				Authority: string(s.Data[keyAuthority]),
				Token:     string(token),
			}, err
		case string(s.Data[keyFounder]) == node:
			return nil, nil //nolint:nilnil // nil means that this node starts the cluster
		case !logged:
			logged = true
			logger.Info("waiting until another node has started the cluster; if that node is gone for good, delete the secret", "node", string(s.Data[keyFounder]), "secret", c.namespace+"/"+secretName)
		}
		if !timing.Sleep(ctx, pause) {
			return nil, ctx.Err()
		}
	}
}

// PublishJoinInfo writes to the Secret how others can join, and updates it when that changes, until ctx ends.
func (c *Client) PublishJoinInfo(ctx context.Context, authority string, addresses func() []string, logger *slog.Logger) {
	var told string
	for ; ctx.Err() == nil; timing.Sleep(ctx, pause) {
		now := slices.Clone(addresses())
		slices.Sort(now)
		text := strings.Join(now, "\n")
		if text == told || text == "" {
			continue
		}
		body, err := json.Marshal(map[string]any{"data": map[string][]byte{keyAuthority: []byte(authority), keyAddresses: []byte(text)}})
		if err == nil {
			err = c.core.Patch(types.MergePatchType).Namespace(c.namespace).Resource("secrets").Name(secretName).Body(body).Do(ctx).Error()
		}
		if apierrors.IsNotFound(err) { // the cluster is older than this installation
			s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: secretName, Namespace: c.namespace}}
			_ = c.core.Post().Namespace(c.namespace).Resource("secrets").Body(s).Do(ctx).Error() // an error shows at the next Patch
		}
		if err != nil {
			logger.Warn("new nodes may not find this cluster", "secret", c.namespace+"/"+secretName, "error", err)
			continue
		}
		told = text
	}
}

// Review checks that a token belongs to one of varve's pods, and returns the name of the pod's node.
func (c *Client) Review(ctx context.Context, token string) (node string, err error) {
	r := &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: token, Audiences: []string{Audience}}}
	answer := &authenticationv1.TokenReview{}
	if err := c.authentication.Post().Resource("tokenreviews").Body(r).Do(ctx).Into(answer); err != nil {
		return "", fmt.Errorf("cannot ask the API server about the machine's token: %w", err)
	}
	s := answer.Status
	if !s.Authenticated || !slices.Contains(s.Audiences, Audience) {
		return "", errors.New("the API server does not know the machine's token: " + s.Error)
	}
	if account := "system:serviceaccount:" + c.namespace + ":varve"; s.User.Username != account {
		return "", fmt.Errorf("the token belongs to %s, not to %s", s.User.Username, account)
	}
	if names := s.User.Extra["authentication.kubernetes.io/node-name"]; len(names) == 1 && names[0] != "" {
		return names[0], nil
	}
	return "", errors.New("the API server does not report the token's node; this needs Kubernetes 1.30 or later")
}

// Workload asks Kubernetes about one pod. It returns nil if there is no pod with this uid. An empty uid
// matches any pod.
func (c *Client) Workload(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error) {
	p := &corev1.Pod{}
	err := c.core.Get().Namespace(ref.Namespace).Resource("pods").Name(ref.Name).Do(ctx).Into(p)
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // the pod does not exist
	}
	if err != nil {
		return nil, err
	}
	if w := workloadOf(p); w != nil && (uid == "" || w.Uid == uid) {
		return w, nil
	}
	return nil, nil //nolint:nilnil // another pod with the same name
}

// Running returns the pods of a node that have their own network, by their addresses.
func (c *Client) Running(ctx context.Context, node string) (map[netip.Addr]*eventpb.WorkloadSet, error) {
	pods, err := c.podsOn(ctx, node)
	if err != nil {
		return nil, err
	}
	out := map[netip.Addr]*eventpb.WorkloadSet{}
	for i := range pods {
		if w := workloadOf(&pods[i]); w != nil {
			for _, a := range addressesOf(&pods[i]) {
				out[a] = w
			}
		}
	}
	return out, nil
}

// podsOn lists the pods of a node. The API server may answer from its cache, which is cheaper. Pods that are missing
// there are found the next time.
func (c *Client) podsOn(ctx context.Context, node string) ([]corev1.Pod, error) {
	var pods corev1.PodList
	err := c.core.Get().Resource("pods").Param("fieldSelector", "spec.nodeName="+node).Param("resourceVersion", fromCache).Do(ctx).Into(&pods)
	return pods.Items, err
}

// SelectTaint sets the key of the taint that [Client.NetworkReady] removes, in place of the default. Call it before all
// other methods.
func (c *Client) SelectTaint(key string) { c.taintKey = key }

// reasonUp is the reason of the condition that says that the network works.
const reasonUp = "VarveIsUp"

// NetworkReady tells Kubernetes that a node's network works, so that pods can start there. In some clouds a
// node counts as without a network until somebody does this.
func (c *Client) NetworkReady(ctx context.Context, node string) error {
	if err := c.removeTaint(ctx, node); err != nil {
		return err
	}
	return c.setCondition(ctx, node, corev1.NodeCondition{
		Type: corev1.NodeNetworkUnavailable, Status: corev1.ConditionFalse, Reason: reasonUp, Message: "varve is running on this node",
	})
}

// awaitsNetwork reports whether a Node lacks something that [Client.NetworkReady] does.
func (c *Client) awaitsNetwork(n *corev1.Node) bool {
	isUp := slices.ContainsFunc(n.Status.Conditions, func(condition corev1.NodeCondition) bool {
		return condition.Reason == reasonUp && condition.Status == corev1.ConditionFalse
	})
	return !isUp || slices.ContainsFunc(n.Spec.Taints, c.isNotReadyTaint)
}

func (c *Client) isNotReadyTaint(t corev1.Taint) bool {
	return t.Key == cmp.Or(c.taintKey, orchestrator.NotReadyTaint)
}

func (c *Client) removeTaint(ctx context.Context, node string) error {
	n := &corev1.Node{}
	if err := c.core.Get().Resource("nodes").Name(node).Do(ctx).Into(n); err != nil {
		return err
	}
	rest := slices.DeleteFunc(slices.Clone(n.Spec.Taints), c.isNotReadyTaint)
	if len(rest) == len(n.Spec.Taints) {
		return nil
	}
	body, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": n.ResourceVersion}, "spec": map[string]any{"taints": rest}})
	if err != nil {
		return err
	}
	return c.core.Patch(types.MergePatchType).Resource("nodes").Name(node).Body(body).Do(ctx).Error()
}
