package flows

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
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
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
)

// monitorTypes are the values of --type. Events of the type "lost" are always shown.
var monitorTypes = []string{"drop", "new-flow", "audited", "request", "dns", "drift", "overuse"}

// MonitorCommand returns `varve monitor`.
func MonitorCommand(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.MonitorRequest
	cmd := &cobra.Command{
		Use:   "monitor",
		Short: "Show drops and verdicts as they happen",
		Long: `
Show drops and new flows as they happen, one line each, until interrupted: time, verdict,
reason, direction, both ends, and the rule that decided. There are also lines for

  audited   packets that audit mode let pass, and why they would be dropped
  request   HTTP requests and TLS connections that policy has evaluated
  dns       DNS queries that policy has evaluated
  drift     rows, links and routes that somebody else had changed in the kernel
  overuse   containers that have used up a quota

With -o json, each event is one line of JSON.`,
		Example: `
  varve monitor
  varve monitor --type drop --endpoint default/web
  varve monitor -o json | jq .reason`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			for _, t := range req.Types {
				if !slices.Contains(monitorTypes, t) {
					return exit.Usagef("--type: %q is not one of %s", t, strings.Join(monitorTypes, ", "))
				}
			}
			for i, e := range req.Endpoints {
				req.Endpoints[i] = namespaced.Qualify(e)
			}
			stream, err := c.Datapath.Monitor(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return calls.StreamEnd(cmd.Context(), err)
			}
			return calls.Receive(cmd.Context(), stream, true, func(e *varvev1.DatapathEvent) error {
				return calls.PrintLine(out, e, eventLine(out, e))
			})
		}),
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&req.Types, "type", nil, "only events of these types: "+strings.Join(monitorTypes, ", "))
	flags.StringSliceVar(&req.Endpoints, "endpoint", nil, "only events of these endpoints or workloads, [NAMESPACE/]NAME")
	_ = cmd.RegisterFlagCompletionFunc("type", cobra.FixedCompletions(monitorTypes, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("endpoint", complete.Flag(conn, complete.Endpoints))
	return out.WithFlag(cmd)
}

// eventLine formats one event for people.
func eventLine(out *output.Printer, e *varvev1.DatapathEvent) string {
	at := out.Colors.Dim.Sprint(time.Unix(0, e.TimeUnixNs).In(out.Zone).Format("15:04:05.000000"))
	if e.Type == "lost" {
		return fmt.Sprintf("%s %s %s: too many events; filter them",
			at, out.Colors.Warn.Sprintf("%-8s", "lost"), human.Plural(int(e.Lost), "event"))
	}
	if d := e.Drift; d != nil {
		state := "repaired"
		if d.Error != "" {
			state = out.Colors.Bad.Sprint("NOT REPAIRED: " + d.Error)
		}
		return fmt.Sprintf("%s %s %s %s: %s; %s",
			at, out.Colors.Warn.Sprintf("%-8s", "drift"), d.Kind, strings.TrimPrefix(d.Object, d.Kind+" "), d.What, state)
	}
	if e.Type == "overuse" {
		return fmt.Sprintf("%s %s %s %s", at, out.Colors.Warn.Sprintf("%-8s", e.Type), out.Colors.Strong.Sprint(e.Endpoint), e.Reason)
	}
	if e.Dns != nil {
		return at + " " + dnsEventLine(out, e)
	}
	if r := e.Request; r != nil {
		verdict := out.Colors.Good.Sprintf("%-8s", "allow")
		switch r.Verdict {
		case "audited":
			verdict = out.Colors.Warn.Sprintf("%-8s", r.Verdict)
		case "denied", "malformed":
			verdict = out.Colors.Bad.Sprintf("%-8s", "drop")
		}
		line := fmt.Sprintf("%s %s %-30s %s -> %s %s",
			at, verdict, "request, "+e.Direction, endpointText(out, e.SourceName, e.Source, e.SourcePort, e.Protocol),
			endpointText(out, e.DestinationName, e.Destination, e.DestinationPort, e.Protocol), render.RequestText(out, r))
		if rules := render.RuleList(e.Rules, e.Revisions); rules != "" {
			line += out.Colors.Dim.Sprint(" by ") + rules
		}
		if r.Problem != "" {
			line += ": " + r.Problem
		}
		return line
	}
	verdict, reason := out.Colors.Good.Sprintf("%-8s", "allow"), "new flow"
	switch e.Type {
	case "new-flow":
	case "audited":
		verdict, reason = out.Colors.Warn.Sprintf("%-8s", e.Type), e.Reason
	default:
		verdict, reason = out.Colors.Bad.Sprintf("%-8s", e.Type), e.Reason
	}
	line := fmt.Sprintf("%s %s %-30s %s -> %s %s", at, verdict, reason+", "+e.Direction,
		endpointText(out, e.SourceName, e.Source, e.SourcePort, e.Protocol),
		endpointText(out, e.DestinationName, e.Destination, e.DestinationPort, e.Protocol), protocol(e))
	if len(e.Services) > 0 {
		line += out.Colors.Dim.Sprint(" of service ") + strings.Join(e.Services, ", ")
	}
	if rules := render.RuleList(e.Rules, e.Revisions); rules != "" {
		line += out.Colors.Dim.Sprint(" by ") + rules
	}
	line += render.LearnedLine(out, e)
	for _, tag := range e.Log {
		line += out.Colors.Dim.Sprint(" log ") + strconv.Quote(tag)
	}
	return line + untrackedText(out, e.Untracked)
}

// endpointText formats one end of a flow: "default/web 10.0.0.5:43210".
func endpointText(out *output.Printer, name, address string, port uint32, protocol string) string {
	where := address
	if hasPorts(protocol) {
		if ip, err := netip.ParseAddr(address); err == nil {
			where = netip.AddrPortFrom(ip, uint16(port)).String()
		}
	}
	if name == "" {
		return where
	}
	return out.Colors.Strong.Sprint(name) + " " + where
}

func hasPorts(protocol string) bool {
	return slices.Contains([]string{"TCP", "UDP", "SCTP"}, strings.ToUpper(protocol))
}

func protocol(e *varvev1.DatapathEvent) string {
	if strings.HasPrefix(strings.ToUpper(e.Protocol), "ICMP") {
		return fmt.Sprintf("%s type %d code %d", e.Protocol, e.IcmpType, e.IcmpCode)
	}
	return e.Protocol
}
