package flows

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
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
	"github.com/varve-net/varve/internal/kit/cli/report"
)

// The code in flowcmd*.go has the commands that show traffic: monitor and observe.

// observeLast is how many flows are shown without flags for time or number, as in hubble.
const observeLast = 20

// formatJSONPB is Hubble's name for JSON with one flow in each line.
const formatJSONPB = "jsonpb"

// ObserveCommand returns `varve observe`.
func ObserveCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	req := &varvev1.ObserveRequest{Filter: &varvev1.FlowFilter{}}
	f := req.Filter
	var ports, identities []uint
	cmd := &cobra.Command{
		Use:   "observe",
		Short: "Show flows that this node or all nodes have recorded",
		Long: `
Show flows that this node has recorded: both ends, the verdict, the rule that decided,
how often and when. Equal flows within five seconds are one line. Without --since and
--last the newest 20 are shown. Gaps in the record are shown too, but JSON and YAML have
only flows if their number is limited. "varve monitor" shows every event as it happens.

A line ends with the bytes and packets that the client has sent and received in the first
minute, if they are known. --transfers adds what connections carry later, in lines with
"open" in the place of the count. A connection that stalls gets such a line in any case.

With --all-nodes each line begins with its node, and the nodes that have left are read
from the archive or the voters' copies. Standard error says what is covered.

If --since reaches before the details, a line may sum up several pods, addresses, ports
or paths. It says what varies, and a filter selects it if one of its flows may match.

With --log no agent is needed. Give a cluster's archive or a state directory; or with
--log-flows a copy of its folder "flows". A time such as "5m" then counts back from the
end of the record.`,
		Example: `
  varve observe --all-nodes --since 5m --verdict DROPPED
  varve observe --from-pod default/web --port 5432 --last 100
  varve observe --to-pod default/api --http-method POST --http-status 5+
  varve observe --all-nodes --to-service default/api --transfers
  varve observe --protocol dns --verdict DROPPED
  varve observe --follow --to-ip 192.0.2.0/24 -o jsonpb`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			for _, pods := range [][]string{f.FromPods, f.ToPods, f.Pods, f.ToServices} {
				for i, pod := range pods {
					pods[i] = namespaced.Qualify(pod)
				}
			}
			f.Ports, f.Identities = toUint32s(ports), toUint32s(identities)
			if req.Since == "" && !cmd.Flags().Changed("last") {
				req.Last = observeLast
			}
			if out.Format == formatJSONPB {
				out.Format = output.JSON
			}
			req.WithGaps = out.Format == output.Table // for scripts, each of the newest items is a flow
			stream, err := c.Flows.Observe(cmd.Context(), connect.NewRequest(req))
			if err != nil {
				return calls.StreamEnd(cmd.Context(), err)
			}
			if !req.AllNodes {
				return report.ReceiveOwn(cmd.Context(), out, stream, req.Follow, func(r *varvev1.ObserveResponse) error {
					return printFlow(out, r, nil)
				})
			}
			var nodes report.NodeColumn
			return report.ReceiveAll(cmd.Context(), out, stream, req.Follow, func(r *varvev1.ObserveResponse) error {
				return printFlow(out, r, &nodes)
			})
		}),
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.Var(cmdline.TimeFlag(out, &req.Since, ""), "since",
		"only flows seen since this `time`: "+cmdline.TimeHelp)
	flags.Var(cmdline.UntilFlag(out, &req.Until), "until", "only flows seen until this `time`")
	flags.Uint64Var(&req.Last, "last", 0, "only this many of the newest flows")
	flags.BoolVarP(&req.Follow, "follow", "f", false, "after the recorded flows, show each new one")
	report.AddAllNodes(cmd, &req.AllNodes, "flows")
	flags.BoolVar(&req.WithTransfers, "transfers", false, "also show the bytes of connections that were opened earlier")
	flags.StringSliceVar(&f.Verdicts, "verdict", nil, "only flows with this verdict: FORWARDED, DROPPED or AUDIT")
	flags.StringSliceVar(&f.DropReasons, "drop-reason", nil, `reason of the drop, such as "policy denied"`)
	flags.StringSliceVar(&f.FromPods, "from-pod", nil, "source pod or workload: [NAMESPACE/]NAME, or NAMESPACE/ for all pods in it")
	flags.StringSliceVar(&f.ToPods, "to-pod", nil, "destination pod or workload: [NAMESPACE/]NAME, or NAMESPACE/ for all pods in it")
	flags.StringSliceVar(&f.Pods, "pod", nil, "pod or workload at either end: [NAMESPACE/]NAME, or NAMESPACE/ for all pods in it")
	flags.StringSliceVar(&f.ToServices, "to-service", nil,
		"Service that the client has dialled, or else of which the destination is a backend: [NAMESPACE/]NAME")
	flags.StringSliceVar(&f.FromIps, "from-ip", nil, "source address or CIDR")
	flags.StringSliceVar(&f.ToIps, "to-ip", nil, "destination address or CIDR")
	flags.StringSliceVar(&f.Ips, "ip", nil, "address or CIDR at either end")
	flags.UintSliceVar(&ports, "port", nil, "destination port, or ICMP type")
	flags.StringSliceVar(&f.Protocols, "protocol", nil,
		"tcp, udp, sctp, icmp, icmpv6, or one without ports such as gre or 47; http, tls or dns for what a proxy has evaluated")
	flags.UintSliceVar(&identities, "identity", nil, "identity at either end")
	flags.StringSliceVar(&f.HttpMethods, "http-method", nil, "HTTP requests with this method")
	flags.StringArrayVar(&f.HttpPaths, "http-path", nil, "HTTP requests whose path contains a match of this regular expression")
	flags.StringSliceVar(&f.HttpStatuses, "http-status", nil, "HTTP requests with this status in the response: 404, or 5+ for 500 to 599")
	flags.StringArrayVar(&f.DnsQueries, "dns-query", nil,
		"DNS queries whose name, with a dot at its end, contains a match of this regular expression")
	fixed := func(flag string, values ...string) {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	}
	fixed("verdict", "FORWARDED", "DROPPED", "AUDIT")
	fixed("protocol", "tcp", "udp", "sctp", "icmp", "icmpv6", "gre", "esp", "ipip", "vrrp", "http", "tls", "dns")
	fixed("http-method", cmdline.HTTPMethods...)
	fixed("http-path")
	fixed("dns-query")
	fixed("http-status", "4+", "5+")
	for _, flag := range []string{"from-pod", "to-pod", "pod"} {
		_ = cmd.RegisterFlagCompletionFunc(flag, complete.Flag(conn, complete.Endpoints))
	}
	return out.WithFlag(cmd, formatJSONPB)
}

func toUint32s(in []uint) []uint32 {
	var out []uint32
	for _, n := range in {
		out = append(out, uint32(min(n, 1<<32-1)))
	}
	return out
}

func printFlow(out *output.Printer, r *varvev1.ObserveResponse, nodes *report.NodeColumn) error {
	if out.Format != output.Table {
		return out.PrintItem(r)
	}
	node := ""
	if nodes != nil {
		node = nodes.Cell(r.GetFlow().GetNode() + r.GetGap().GetNode())
	}
	if g := r.GetGap(); g != nil {
		// Gaps go to standard error, so that standard output has only flows.
		_, err := fmt.Fprintln(out.Stderr, node+gapLine(out, g))
		return err
	}
	_, err := fmt.Fprintln(out.Stdout, node+flowLine(out, r.GetFlow()))
	return err
}

// flowLine formats a flow for people.
func flowLine(out *output.Printer, f *varvev1.Flow) string {
	verdict := out.Colors.Good
	what := f.Direction
	switch f.Verdict {
	case "DROPPED":
		verdict, what = out.Colors.Bad, f.DropReason+", "+f.Direction
	case "AUDIT":
		verdict = out.Colors.Warn
	}
	to, protocol := cmp.Or(f.Destination.Address, f.Destination.Cidr), f.Protocol
	ports := fmt.Sprint(f.Port)
	if f.LastPort != 0 {
		ports += fmt.Sprint("-", f.LastPort)
	}
	manyDestinations := f.LastPort != 0 || slices.Contains(f.Varies, "destination") || f.Destination.Workload != ""
	switch {
	case hasPorts(f.Protocol) && manyDestinations:
		to = net.JoinHostPort(cmp.Or(to, "*"), ports)
	case hasPorts(f.Protocol):
		to = endpointText(out, "", f.Destination.Address, f.Port, f.Protocol)
	case strings.HasPrefix(f.Protocol, "ICMP"):
		protocol += " type " + ports
	}
	line := fmt.Sprintf("%s %s %-8s %s -> %s ", out.Time(f.FirstUnixNs), verdict.Sprintf("%-9s", f.Verdict), flowCount(f),
		flowPartyText(out, f.Source, cmp.Or(f.Source.Address, f.Source.Cidr)), flowPartyText(out, f.Destination, to))
	if f.Request != nil {
		line += render.RequestText(out, f.Request)
	} else if f.Dns != nil {
		line += dnsText(out, f.Dns)
	} else {
		line += protocol + " " + what
	}
	line += dialledText(out, f)
	if len(f.Rules) > 0 {
		line += out.Colors.Dim.Sprint(" by ") + strings.Join(f.Rules, ", ")
	}
	if len(f.Varies) > 0 {
		line += out.Colors.Dim.Sprintf(" (summary; varies: %s)", strings.Join(f.Varies, ", "))
	}
	return line + volumeText(out, f.Volume) + failuresText(out, f) + untrackedText(out, f.Untracked)
}

// dialledText says what the client has asked for, or else which Services it may have asked for.
func dialledText(out *output.Printer, f *varvev1.Flow) string {
	switch {
	case f.DialledService != "":
		return out.Colors.Dim.Sprint(" to service ") + fmt.Sprintf("%s:%d", f.DialledService, f.DialledPort)
	case len(f.DestinationNames) > 0 && f.Dns == nil:
		return out.Colors.Dim.Sprint(" to name ") + human.Printable(strings.Join(f.DestinationNames, ", "))
	case len(f.Services) > 0:
		return out.Colors.Dim.Sprint(" to a backend of service ") + strings.Join(f.Services, ", ")
	}
	return ""
}

// volumeText is empty if the volume is not known.
func volumeText(out *output.Printer, v *varvev1.Volume) string {
	if v == nil {
		return ""
	}
	amount := func(bytes, packets uint64) string {
		return human.Bytes(bytes) + " in " + human.Plural(int(packets), "packet")
	}
	sent, received := amount(v.SentBytes, v.SentPackets), amount(v.ReceivedBytes, v.ReceivedPackets)
	return out.Colors.Dim.Sprintf("; sent %s, received %s", sent, received)
}

// failuresText is the end of the line of allowed connections that have failed. A datagram may need no reply.
func failuresText(out *output.Printer, f *varvev1.Flow) string {
	var parts []string
	if f.Refused > 0 {
		parts = append(parts, fmt.Sprintf("%d refused by the server", f.Refused))
	}
	if f.Unanswered > 0 && f.Protocol != "UDP" {
		parts = append(parts, fmt.Sprintf("%d unanswered", f.Unanswered))
	}
	if f.Stalled > 0 {
		parts = append(parts, fmt.Sprintf("%d stalled", f.Stalled))
	}
	if len(parts) == 0 || f.Request != nil || f.Dns != nil {
		return ""
	}
	return out.Colors.Warn.Sprintf(" (%s)", strings.Join(parts, ", "))
}

// untrackedText is the end of the line of a drop that may be a reply.
func untrackedText(out *output.Printer, untracked bool) string {
	if !untracked {
		return ""
	}
	return out.Colors.Warn.Sprint(" (no conntrack entry)")
}

func flowPartyText(out *output.Printer, p *varvev1.FlowParty, where string) string {
	if p.Workload != "" {
		return out.Colors.Strong.Sprint(p.Workload) + " " + cmp.Or(where, "*")
	}
	if p.Pod == "" {
		return human.OrDash(where)
	}
	return out.Colors.Strong.Sprint(p.Pod) + " " + where
}

// flowCount returns how often a flow was seen, and over which time.
func flowCount(f *varvev1.Flow) string {
	if f.Count == 0 {
		return "open"
	}
	if d := time.Duration(f.LastUnixNs - f.FirstUnixNs); d >= time.Second {
		return fmt.Sprintf("x%d/%s", f.Count, d.Round(time.Second))
	}
	return fmt.Sprintf("x%d", f.Count)
}

func gapLine(out *output.Printer, g *varvev1.FlowGap) string {
	when := fmt.Sprintf("%s to %s", out.Time(g.FromUnixNs), out.Time(g.ToUnixNs))
	switch {
	case g.Damaged != "":
		return out.Colors.Warn.Sprintf("no record, %s: %s", when, g.Damaged)
	case g.Lost > 0 || g.Overflowed > 0:
		return out.Colors.Warn.Sprintf("incomplete, %s: %s missing", when, human.Plural(int(g.Lost+g.Overflowed), "event"))
	}
	return out.Colors.Warn.Sprintf("no record, %s: no agent was running", when)
}
