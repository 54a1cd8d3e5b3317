package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

func (a *app) bpfCommand() *cobra.Command {
	cmd := group("bpf", "Read the BPF maps as they are in the kernel", `
The rows are read from the kernel. With --at, the command computes the rows of that moment from
the log.`, `
  varve bpf policy list --endpoint default/web
  varve bpf ct list
  varve bpf metrics list`)
	for _, m := range bpfMaps {
		cmd.AddCommand(a.bpfMap(m))
	}
	cmd.AddCommand(a.bpfLB(), a.bpfMetrics())
	return cmd
}

// bpfMap makes the group of commands for one map.
func (a *app) bpfMap(m *bpfMap) *cobra.Command {
	cmd := group(m.name, m.short, "", "  varve bpf "+m.name+" list")
	req := m.request()
	list := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the rows of the map",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Endpoint = qualified(req.Endpoint)
			return callAndPrint(a, cmd, c.Datapath.Dump, req, func(r *varvev1.DumpResponse) {
				a.printComputedAt(r.At)
				m.show(a, r)
			})
		}),
	}
	if m.byEndpoint {
		list.Flags().StringVar(&req.Endpoint, "endpoint", "", "only rows of this endpoint, [NAMESPACE/]NAME")
		_ = list.RegisterFlagCompletionFunc("endpoint", a.completeEndpointFlag)
	}
	if m.logged {
		a.withAt(list, &req.At)
	}
	cmd.AddCommand(a.withOutput(list))
	return cmd
}

// printComputedAt prints that rows of the past were computed from the log, and not read from the kernel.
func (a *app) printComputedAt(at *varvev1.Moment) {
	if at != nil {
		fmt.Fprintln(a.stderr, a.colors.dim.Sprint("computed from the log at "+a.revisionAt(at.Revision, at.TimeUnixNs)))
	}
}

// qualified adds the default namespace to an endpoint's name that has none.
func qualified(endpoint string) string {
	if endpoint == "" || strings.Contains(endpoint, "/") {
		return endpoint
	}
	return defaultNamespace + "/" + endpoint
}

func (a *app) bpfMetrics() *cobra.Command {
	cmd := group("metrics", "Packets and bytes by reason and direction", "", "  varve bpf metrics list")
	cmd.AddCommand(a.withOutput(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the counters",
		Args:    noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			return callAndPrint(a, cmd, c.Datapath.Counters, &varvev1.CountersRequest{}, func(r *varvev1.CountersResponse) {
				g := newGrid("REASON", "DIRECTION", "PACKETS", "BYTES")
				for _, n := range r.Counters {
					reason := n.Reason
					if n.Audited {
						reason += " (audited)"
					}
					g.add(reason, n.Direction, number(n.Packets), number(n.Bytes))
				}
				a.printGrid(g, "nothing was counted")
				if lost := r.EventsLost; lost > 0 {
					fmt.Fprintf(a.stderr, "varve: %s lost: the ring buffer was full\n", plural(int(lost), "event"))
				}
			})
		}),
	}))
	return cmd
}
