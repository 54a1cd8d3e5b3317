package cli

import (
	"context"
	"slices"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/nearest"
	"github.com/varve-net/varve/past"
)

// The agent suggests names in its errors. These functions do it where an unknown name is no error of the agent. They
// ignore their own errors, since they only add to an answer.

// suggestNamespace warns if a list is limited to a namespace that looks misspelt.
func (a *app) suggestNamespace(cmd *cobra.Command) {
	name, _ := cmd.Flags().GetString("namespace")
	if name == "" || a.printedRows || a.client == nil {
		return
	}
	req := new(varvev1.ListNamespacesRequest)
	if at := cmd.Flags().Lookup("at"); at != nil {
		req.At = at.Value.String()
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
	defer cancel()
	resp, err := a.client.Namespaces.List(ctx, connect.NewRequest(req))
	if err != nil {
		return
	}
	names := slices.Collect(nearest.Names(slices.Values(resp.Msg.Namespaces), (*varvev1.Namespace).GetName))
	if hint := nearest.Hint(name, slices.Values(names)); hint != "" && !slices.Contains(names, name) {
		a.warnText("namespace " + name + " has no endpoints and no labels" + hint)
	}
}

// suggestLogNode warns if --log-node names a node that the archive does not have.
func (a *app) suggestLogNode(p *past.Past) {
	if a.node == "" {
		return
	}
	view, err := p.View(a.ctx, p.Newest())
	if err != nil {
		return
	}
	if _, ok := view.Node(a.node); !ok {
		names := nearest.Names(view.Nodes(), func(n *fsm.Node) string { return n.Name })
		a.warnText("--log-node: the newest state has no node " + a.node + nearest.Hint(a.node, names))
	}
}

// nearEndpoints returns the end of an error about an unknown endpoint: the nearest names, or "".
func nearEndpoints(ctx context.Context, c *api.Client, ref namespacedName) string {
	resp, err := c.Endpoints.List(ctx, connect.NewRequest(&varvev1.ListEndpointsRequest{}))
	if err != nil {
		return ""
	}
	return nearest.Hint(ref.String(), nearest.Names(slices.Values(resp.Msg.Endpoints), func(e *varvev1.Endpoint) string { return e.Namespace + "/" + e.Name }))
}

// nearEdgeObjects is like nearEndpoints for pools, L2 policies and objects of BGP.
func nearEdgeObjects(ctx context.Context, c *api.Client, name string) string {
	resp, err := c.Services.ListEdge(ctx, connect.NewRequest(&varvev1.ListEdgeRequest{}))
	if err != nil {
		return ""
	}
	return nearest.Hint(name, nearest.Names(slices.Values(resp.Msg.Objects), (*varvev1.EdgeObject).GetName))
}
