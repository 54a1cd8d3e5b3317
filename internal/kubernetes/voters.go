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
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/x/timing"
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
	// checkMembersEvery is how soon it writes the list after the voters have changed.
	checkMembersEvery = time.Second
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

// listPlan says which nodes a list has besides the Nodes whose labels let them vote.
type listPlan struct {
	// keep gets the list, and returns the nodes that stay on it beside the labelled ones.
	keep func(listed []string) []string
	// unlabelled gets the list, and returns the new one for a cluster in which no label lets a Node vote.
	unlabelled func(listed []string) []string
}

const accountsResource = "serviceaccounts"

// readList returns the list, and whether anybody has written it. It returns "" and false if it cannot be read.
func (c *Client) readList(ctx context.Context) (list string, written bool, _ error) {
	var account corev1.ServiceAccount
	err := c.core.Get().Namespace(c.namespace).Resource(accountsResource).Name(voterAccount).Do(ctx).Into(&account)
	if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
		return "", false, nil // the chart of an older release, as during a rollback
	}
	if err != nil {
		return "", false, err
	}
	list, written = account.Annotations[votersAnnotation]
	if !written {
		list = allNodes
	}
	return list, written, nil
}

// listVoters writes the list, unless it is up to date.
func (c *Client) listVoters(ctx context.Context, plan listPlan) error {
	have, written, err := c.readList(ctx)
	if have == "" && !written {
		return err
	}
	var names []string
	for n, err := range c.listNodes(ctx, fromCache, c.voterSelectors()...) { // the admission policy refuses a list that lacks one
		if err != nil {
			return err
		}
		names = append(names, n.Name)
	}
	if len(names) > 0 || c.voterLabel != "" {
		names = append(names, plan.keep(strings.Fields(have))...)
	} else {
		names = plan.unlabelled(strings.Fields(have))
	}
	slices.Sort(names)
	want := strings.Join(slices.Compact(names), " ")
	if written && want == have {
		return nil
	}
	// The patch has no resourceVersion, so that a node cannot stay on the list by changing it all the time.
	body, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{votersAnnotation: want}}})
	if err != nil {
		return err
	}
	err = c.core.Patch(types.MergePatchType).Namespace(c.namespace).Resource(accountsResource).Name(voterAccount).Body(body).Do(ctx).Error()
	if err != nil {
		return fmt.Errorf("list of the nodes that may vote: %w", err)
	}
	return nil
}

// forClaim is the plan of a node that does not know the cluster's members, and needs the right to begin an epoch. Without
// labels, all nodes may bid. The admission policy allows that only if no listed Node is left.
var forClaim = listPlan{
	keep: func(listed []string) []string {
		return slices.DeleteFunc(listed, func(name string) bool { return name == allNodes })
	},
	unlabelled: func([]string) []string { return []string{allNodes} },
}

// Resign takes a node without a vote off the list, unless labels decide who is on it. If that node stayed as the only
// listed one, no voter could get its rights.
func (r registry) Resign(ctx context.Context) error {
	if r.voterLabel != "" {
		return nil
	}
	listed, _, err := r.readList(ctx)
	if !slices.Contains(strings.Fields(listed), r.node) {
		return err
	}
	return r.listVoters(ctx, listPlan{
		keep: forClaim.keep,
		unlabelled: func(listed []string) []string {
			return slices.DeleteFunc(listed, func(name string) bool { return name == r.node })
		},
	})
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

// forVoters is the plan of a node that replicates the log. Without labels, only such nodes are on the list.
func forVoters(view fsm.View, members []string) listPlan {
	return listPlan{
		keep:       func(listed []string) []string { return keepMembers(view, listed) },
		unlabelled: func([]string) []string { return slices.Clone(members) },
	}
}

// keepVotersListed runs until ctx ends. It does not need the Lease, which only a listed node can take.
func (f *Follower) keepVotersListed(ctx context.Context) {
	var listed []string
	var due time.Time
	for ; ctx.Err() == nil; timing.Sleep(ctx, checkMembersEvery) {
		members := []string{f.Node}
		if f.Members != nil {
			members = f.Members()
		}
		isMember := slices.Contains(members, f.Node) // else its configuration of Raft may be outdated
		if !isMember || (slices.Equal(members, listed) && time.Now().Before(due)) {
			continue
		}
		listed, due = members, time.Now().Add(listVotersEvery)
		if err := f.listMembers(ctx, members); err != nil && ctx.Err() == nil {
			f.Logger.Warn("the rights of the nodes in Kubernetes may be outdated", "error", err)
		}
	}
}

func (f *Follower) listMembers(ctx context.Context, members []string) error {
	ctx, cancel := context.WithTimeout(ctx, listVotersEvery)
	defer cancel()
	plan := forVoters(f.Log.View(), members)
	err := f.Client.listVoters(ctx, plan)
	if isRefused(err) && f.Client.listVoters(ctx, forClaim) == nil { // the earlier voters are gone, and had not listed this one
		return f.Client.listVoters(ctx, plan)
	}
	return err
}

// isRefused reports whether an admission policy has refused a write. Its default reason is Invalid.
func isRefused(err error) bool { return apierrors.IsForbidden(err) || apierrors.IsInvalid(err) }
