package cli

import (
	"net"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/projections"
)

// bpfLB makes the group of commands that read all maps for services together.
func (a *app) bpfLB() *cobra.Command {
	cmd := group("lb", "The addresses of services, with their backends", "", "  varve bpf lb list")
	var at string
	list := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the addresses of services with their backends",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			all := &varvev1.DumpResponse{}
			for _, m := range []*projections.PlainMap{projections.FrontendMap, projections.BackendMap} {
				resp, err := c.Datapath.Dump(cmd.Context(), connect.NewRequest(&varvev1.DumpRequest{Name: m.Name(), At: at}))
				if err != nil {
					return err
				}
				all.At, all.Tables = resp.Msg.At, append(all.Tables, resp.Msg.Tables...)
			}
			return a.print(all, func() {
				a.printComputedAt(all.At)
				a.showFrontends(all.Tables)
			})
		}),
	}
	a.withAt(list, &at)
	cmd.AddCommand(a.withOutput(list))
	return cmd
}

// showFrontends prints each address of a service, with the backends that its connections may get.
func (a *app) showFrontends(tables []*varvev1.MapTable) {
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
	g := newGrid("SERVICE", "FROM", "BACKENDS")
	for _, t := range tables {
		if t.Map == projections.FrontendMap.Name() {
			for _, r := range t.Rows {
				g.add(where(r.Cells), r.Cells["from"], orDash(strings.Join(backends[r.Cells["backends"]], "\n")))
			}
		}
	}
	a.printGrid(g, "no services in the kernel")
}
