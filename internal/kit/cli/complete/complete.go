// Package complete asks the agent for the names with which a shell completes arguments and flags.
package complete

import (
	"context"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/policyref"
)

// Timeout is how long a shell waits for names from the agent.
const Timeout = 2 * time.Second

// Source asks the agent for the values with which an argument can be completed. Each is "name" or
// "name\tdescription".
type Source func(ctx context.Context, c *api.Client, cmd *cobra.Command) ([]string, error)

// Values returns completions for a shell. It returns none if the agent does not answer.
func Values(conn *connection.Connection, cmd *cobra.Command, prefix string, from Source) ([]string, cobra.ShellCompDirective) {
	ctx := cmd.Context()
	if ctx == nil {
		ctx = context.Background()
	}
	limited, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	c, err := conn.Dial(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	all, err := from(limited, c, cmd)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	all = slices.DeleteFunc(all, func(s string) bool { return !strings.HasPrefix(s, prefix) })
	slices.Sort(all)
	return slices.Compact(all), cobra.ShellCompDirectiveNoFileComp
}

// First completes the first argument.
func First(conn *connection.Connection, from Source) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return Values(conn, cmd, prefix, from)
	}
}

// Each completes every argument. It leaves out values that the command line already has.
func Each(conn *connection.Connection, from Source) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		found, directive := Values(conn, cmd, prefix, from)
		return slices.DeleteFunc(found, func(s string) bool {
			name, _, _ := strings.Cut(s, "\t")
			return slices.Contains(args, name)
		}), directive
	}
}

// Flag completes the value of a flag.
func Flag(conn *connection.Connection, from Source) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return Values(conn, cmd, prefix, from)
	}
}

// Namespaces is the Source for the names of namespaces.
func Namespaces(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
	resp, err := c.Namespaces.List(ctx, connect.NewRequest(&varvev1.ListNamespacesRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, ns := range resp.Msg.Namespaces {
		out = append(out, ns.Name)
	}
	return out, nil
}

// Endpoints is the Source for endpoints, as NAMESPACE/NAME.
func Endpoints(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
	resp, err := c.Endpoints.List(ctx, connect.NewRequest(&varvev1.ListEndpointsRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, e := range resp.Msg.Endpoints {
		out = append(out, e.Namespace+"/"+e.Name)
	}
	return out, nil
}

// Policies is the Source for policies.
func Policies(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
	resp, err := c.Policies.List(ctx, connect.NewRequest(&varvev1.ListPoliciesRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, p := range resp.Msg.Policies {
		out = append(out, policyref.Arg(p.Ref)+"\t"+human.Plural(len(p.Endpoints), "endpoint"))
	}
	return out, nil
}

// Nodes lists the nodes that have not left the cluster.
func Nodes(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
	resp, err := c.Nodes.List(ctx, connect.NewRequest(&varvev1.ListNodesRequest{}))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, n := range resp.Msg.Nodes {
		if !n.Left {
			out = append(out, n.Name+"\t"+human.Plural(int(n.Endpoints), "endpoint"))
		}
	}
	return out, nil
}
