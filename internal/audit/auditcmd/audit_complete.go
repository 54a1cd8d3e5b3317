package auditcmd

import (
	"context"
	"slices"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/render"
)

// completeRow completes the name of a map, and then a key in that map.
func completeRow(conn *connection.Connection) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		switch len(args) {
		case 0:
			return render.LoggedBPFMaps, cobra.ShellCompDirectiveNoFileComp
		case 1:
			return complete.Values(conn, cmd, prefix, rowKeys(args[0]))
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
}

// rowKeys returns the keys of a map's rows that are a single word, each with a description.
func rowKeys(table string) complete.Source {
	return func(ctx context.Context, c *api.Client, _ *cobra.Command) ([]string, error) {
		i := slices.IndexFunc(render.BPFMaps, func(m *render.BPFMap) bool { return m.Name == table && m.Keys != nil })
		if i < 0 {
			return nil, nil
		}
		resp, err := c.Datapath.Dump(ctx, connect.NewRequest(render.BPFMaps[i].Request()))
		if err != nil {
			return nil, err
		}
		return render.BPFMaps[i].Keys(resp.Msg), nil
	}
}
