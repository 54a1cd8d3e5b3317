package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/orchestrator"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/internal/view/index"
)

// The chart's admission policies give a voter's rights only to the nodes of a list (ADR 128).
const (
	// voterAccount is the ServiceAccount that has the list, and may read the voters' Secrets. No pod uses it.
	voterAccount = "varve-voter"
	// votersAnnotation is the list: names with spaces between them, or allNodes. A missing one counts as allNodes.
	votersAnnotation = "varve.net/may-vote"
	allNodes         = "*"
	// listVotersEvery is how often each voter compares the list with the Nodes.
	listVotersEvery = 10 * time.Second
)

// SelectVoters sets the label, "KEY" or "KEY=VALUE", of the nodes that may vote besides the control plane. Call it before
// any other method.
func (c *Client) SelectVoters(label string) { c.voterLabel = orchestrator.VoterLabel(label) }

// Values of resourceVersion for a list.
const (
	fromQuorum = ""
	fromCache  = "0"
)

// listNodes yields the Nodes that match each selector in turn.
func (c *Client) listNodes(ctx context.Context, version string, selectors ...string) iter.Seq2[*corev1.Node, error] {
	return func(yield func(*corev1.Node, error) bool) {
		for _, selector := range selectors {
			for next, more := "", true; more; more = next != "" {
				request := c.core.Get().Resource("nodes").Param("labelSelector", selector).Param("limit", nodesInPage).Param("continue", next)
				if next == "" {
					request.Param("resourceVersion", version)
				}
				var page corev1.NodeList
				if err := request.Do(ctx).Into(&page); err != nil {
					yield(nil, classify("nodes", err))
					return
				}
				for i := range page.Items {
					if !yield(&page.Items[i], nil) {
						return
					}
				}
				next = page.Continue
			}
		}
	}
}

// voterSelectors together match each Node once whose labels let it vote.
func (c *Client) voterSelectors() []string {
	if c.voterLabel == "" {
		return []string{controlPlaneLabel}
	}
	return []string{controlPlaneLabel, string(c.voterLabel) + ",!" + controlPlaneLabel}
}

// listVoters makes the list name the Nodes whose labels let them vote. keep gets the list, and returns the other nodes
// that stay on it.
func (c *Client) listVoters(ctx context.Context, keep func(listed []string) []string) error {
	const resource = "serviceaccounts"
	var account corev1.ServiceAccount
	err := c.core.Get().Namespace(c.namespace).Resource(resource).Name(voterAccount).Do(ctx).Into(&account)
	if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
		return nil // the chart of an older release, as during a rollback
	}
	if err != nil {
		return err
	}
	var names []string
	for n, err := range c.listNodes(ctx, fromCache, c.voterSelectors()...) { // the admission policy refuses a list that lacks one
		if err != nil {
			return err
		}
		names = append(names, n.Name)
	}
	have, written := account.Annotations[votersAnnotation]
	if !written {
		have = allNodes
	}
	want := allNodes
	if len(names) > 0 || c.voterLabel != "" {
		names = append(names, keep(strings.Fields(have))...)
		slices.Sort(names)
		want = strings.Join(slices.Compact(names), " ")
	}
	if written && want == have {
		return nil
	}
	// The patch has no resourceVersion, so that a node cannot stay on the list by changing it all the time.
	body, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{votersAnnotation: want}}})
	if err != nil {
		return err
	}
	err = c.core.Patch(types.MergePatchType).Namespace(c.namespace).Resource(resource).Name(voterAccount).Body(body).Do(ctx).Error()
	if err != nil {
		return fmt.Errorf("list of the nodes that may vote: %w", err)
	}
	return nil
}

// keepNamed is for a node that does not know the cluster's members.
func keepNamed(listed []string) []string {
	return slices.DeleteFunc(listed, func(name string) bool { return name == allNodes })
}

var mayVote = index.Nodes(func(n *fsm.Node) bool { return !n.Worker })

// keepMembers returns the listed nodes that the log lets vote. Such a node may be the only voter, also without a label.
func keepMembers(view fsm.View, listed []string) (names []string) {
	all := slices.Contains(listed, allNodes)
	for _, n := range mayVote.In(view) {
		if all || slices.Contains(listed, n.Name) {
			names = append(names, n.Name)
		}
	}
	return names
}

// keepVotersListed runs until ctx ends. It does not need the Lease, which only a listed node can take.
func (f *Follower) keepVotersListed(ctx context.Context) {
	for ; ctx.Err() == nil; timing.Sleep(ctx, listVotersEvery) {
		attempt, cancel := context.WithTimeout(ctx, listVotersEvery)
		err := f.Client.listVoters(attempt, func(listed []string) []string { return keepMembers(f.Log.View(), listed) })
		cancel()
		if err != nil && ctx.Err() == nil {
			f.Logger.Warn("the rights of the nodes in Kubernetes may be outdated", "error", err)
		}
	}
}
