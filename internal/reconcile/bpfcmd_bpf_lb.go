package reconcile

import (
	"net"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/projections"
)

// bpfLB makes the group of commands that read all maps for services together.
func bpfLB(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("lb", "Service VIPs, with their backends", "", "  varve bpf lb list")
	var at string
	list := &cobra.Command{
		Use:   "list",
		Short: "List the service VIPs with their backends",
		Args:  cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			all := &varvev1.DumpResponse{}
			for _, m := range []*projections.PlainMap{projections.FrontendMap, projections.BackendMap} {
				resp, err := c.Datapath.Dump(cmd.Context(), connect.NewRequest(&varvev1.DumpRequest{Name: m.Name(), At: at}))
				if err != nil {
					return err
				}
				all.At, all.Tables = resp.Msg.At, append(all.Tables, resp.Msg.Tables...)
			}
			return out.Print(all, func() {
				printComputedAt(out, all.At)
				showFrontends(out, all.Tables)
			})
		}),
	}
	cmdline.WithAt(out, list, &at)
	cmd.AddCommand(out.WithFlag(list))
	return cmd
}

// showFrontends prints each address of a service, with the backends that its connections may get.
func showFrontends(out *output.Printer, tables []*varvev1.MapTable) {
	where := func(cells map[string]string) string {
		return net.JoinHostPort(cells["address"], cells["port"]) + "/" + cells["protocol"]
	}
	backends := map[string][]string{}
	for _, t := range tables {
		if t.Map == projections.BackendMap.Name() {
			for _, r := range t.Rows {
				backends[r.Cells["backends"]] = append(backends[r.Cells["backends"]], where(r.Cells)+" "+r.Cells["state"])
			}
		}
	}
	g := output.NewGrid("SERVICE", "FROM", "BACKENDS")
	for _, t := range tables {
		if t.Map == projections.FrontendMap.Name() {
			for _, r := range t.Rows {
				at := where(r.Cells)
				if r.Cells["flags"] == "host-port" {
					at += " (host port)"
				}
				g.Add(at, r.Cells["from"], human.OrDash(strings.Join(backends[r.Cells["backends"]], "\n")))
			}
		}
	}
	out.PrintGrid(g, "no services in the kernel")
}
