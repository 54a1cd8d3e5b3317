package reconcile

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
)

// The code in bpfcmd*.go has the commands of `varve bpf`, which show the content of BPF maps.

// BPFCommand returns `varve bpf`.
func BPFCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("bpf", "Read the BPF maps as they are in the kernel", `
The rows are read from the kernel. With --at, the command computes the rows of that moment from
the log.`, `
  varve bpf policy list --endpoint default/web
  varve bpf ct list
  varve bpf metrics list`)
	for _, m := range render.BPFMaps {
		cmd.AddCommand(bpfMap(conn, out, m))
	}
	cmd.AddCommand(bpfLB(conn, out), bpfMetrics(conn, out))
	return cmd
}

// render.BPFMap makes the group of commands for one map.
func bpfMap(conn *connection.Connection, out *output.Printer, m *render.BPFMap) *cobra.Command {
	cmd := cmdline.Group(m.Name, m.Short, "", "  varve bpf "+m.Name+" list")
	req := m.Request()
	list := &cobra.Command{
		Use:   "list",
		Short: "List the rows of the map",
		Args:  cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Endpoint = namespaced.Qualify(req.Endpoint)
			return calls.AndPrint(out, cmd, c.Datapath.Dump, req, func(r *varvev1.DumpResponse) {
				printComputedAt(out, r.At)
				m.Show(out, r)
			})
		}),
	}
	if m.ByEndpoint {
		list.Flags().StringVar(&req.Endpoint, "endpoint", "", "only rows of this endpoint or workload, [NAMESPACE/]NAME")
		_ = list.RegisterFlagCompletionFunc("endpoint", complete.Flag(conn, complete.Endpoints))
	}
	if m.Logged {
		cmdline.WithAt(out, list, &req.At)
	}
	cmd.AddCommand(out.WithFlag(list))
	return cmd
}

// printComputedAt prints that rows of the past were computed from the log, and not read from the kernel.
func printComputedAt(out *output.Printer, at *varvev1.Moment) {
	if at != nil {
		fmt.Fprintln(out.Stderr, out.Colors.Dim.Sprint("computed from the log at "+out.RevisionAt(at.Revision, at.TimeUnixNs)))
	}
}

func bpfMetrics(conn *connection.Connection, out *output.Printer) *cobra.Command {
	cmd := cmdline.Group("metrics", "Packets and bytes by reason and direction", "", "  varve bpf metrics list")
	cmd.AddCommand(out.WithFlag(&cobra.Command{
		Use:   "list",
		Short: "List the counters",
		Args:  cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return calls.AndPrint(out, cmd, c.Datapath.Counters, &varvev1.CountersRequest{}, func(r *varvev1.CountersResponse) {
				g := output.NewGrid("REASON", "DIRECTION", "PACKETS", "BYTES")
				for _, n := range r.Counters {
					reason := n.Reason
					if n.Audited {
						reason += " (audited)"
					}
					g.Add(reason, n.Direction, human.Number(n.Packets), human.Number(n.Bytes))
				}
				out.PrintGrid(g, "nothing was counted")
				if lost := r.EventsLost; lost > 0 {
					fmt.Fprintf(out.Stderr, "varve: %s lost: the ring buffer was full\n", human.Plural(int(lost), "event"))
				}
			})
		}),
	}))
	return cmd
}
