package cli

import (
	"context"
	"slices"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
)

// completeRow completes the name of a map, and then a key in that map.
func (a *app) completeRow(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	switch len(args) {
	case 0:
		return loggedMaps, cobra.ShellCompDirectiveNoFileComp
	case 1:
		return a.complete(cmd, prefix, rowKeys(args[0]))
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}

// rowKeys returns the keys of a map's rows that are a single word, each with a description.
func rowKeys(table string) completionSource {
	return func(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
		i := slices.IndexFunc(bpfMaps, func(m *bpfMap) bool { return m.name == table && m.keys != nil })
		if i < 0 {
			return nil, nil
		}
		resp, err := c.Datapath.Dump(ctx, connect.NewRequest(bpfMaps[i].request()))
		if err != nil {
			return nil, err
		}
		return bpfMaps[i].keys(resp.Msg), nil
	}
}
