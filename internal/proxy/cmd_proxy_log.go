package proxy

import (
	"context"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/kit/cli/calls"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/complete"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/namespaced"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
)

// proxyLog is what `fqdn log` and `http log` share: both show a log that the node's proxy keeps.
type proxyLog struct {
	follow, allNodes  bool
	endpoint, verdict string
	since             string
	last              uint32
}

// addFlags adds the flags for l. entries is the word for the log's entries, and relation says how they belong to an endpoint.
func (l *proxyLog) addFlags(
	conn *connection.Connection, out *output.Printer, cmd *cobra.Command, entries, relation string, verdicts ...string,
) {
	flags := cmd.Flags()
	flags.BoolVarP(&l.follow, "follow", "f", false, "also show new "+entries+", until interrupted")
	report.AddAllNodes(cmd, &l.allNodes, entries)
	flags.StringVar(&l.endpoint, "endpoint", "", "only "+entries+" "+relation+" this endpoint or workload, [NAMESPACE/]NAME")
	flags.StringVar(&l.verdict, "verdict", "", "only "+entries+" with this verdict: "+strings.Join(verdicts, ", "))
	flags.Var(cmdline.AgeFlag(out, &l.since, 0), "since", "only "+entries+" since this `time`: "+cmdline.TimeHelp)
	flags.Uint32Var(&l.last, "last", 0, "only this many of the newest (0: all)")
	_ = cmd.RegisterFlagCompletionFunc("endpoint", complete.Flag(conn, complete.Endpoints))
	_ = cmd.RegisterFlagCompletionFunc("verdict", cobra.FixedCompletions(verdicts, cobra.ShellCompDirectiveNoFileComp))
}

// filter returns --endpoint and --since as the API takes them.
func (l *proxyLog) filter(now time.Time) (endpoint string, sinceUnixNs int64) {
	if l.endpoint != "" {
		endpoint = namespaced.Qualify(l.endpoint)
	}
	if l.since != "0s" {
		sinceUnixNs = now.Add(-cmdline.Age(l.since, now)).UnixNano()
	}
	return endpoint, sinceUnixNs
}

// proxyEntry is a DNS question or an HTTP request.
type proxyEntry[E any] interface {
	*E
	proto.Message
	GetTimeUnixNs() int64
	GetVerdict() string
	GetNode() string
}

// printProxyLog prints each entry that read returns. For people that is its time, its verdict, and what describe returns.
func printProxyLog[Q, E any, M proxyEntry[E]](
	ctx context.Context, out *output.Printer, read func(context.Context, *connect.Request[Q]) (*connect.ServerStreamForClient[E], error),
	request *Q, follow bool, describe func(*output.Printer, M) string,
) error {
	stream, err := read(ctx, connect.NewRequest(request))
	if err != nil {
		return err
	}
	var nodes report.NodeColumn
	return report.ReceiveOwn(ctx, out, stream, follow, func(entry *E) error { return printProxyEntry(out, &nodes, M(entry), describe) })
}

// printProxyLogs is printProxyLog for all nodes. entry takes the entry out of a message.
func printProxyLogs[Q, T, E any, W report.WithCoverage[T], M proxyEntry[E]](
	ctx context.Context, out *output.Printer, read func(context.Context, *connect.Request[Q]) (*connect.ServerStreamForClient[T], error),
	request *Q, follow bool, entry func(W) M, describe func(*output.Printer, M) string,
) error {
	stream, err := read(ctx, connect.NewRequest(request))
	if err != nil {
		return err
	}
	var nodes report.NodeColumn
	return report.ReceiveAll(ctx, out, stream, follow, func(m W) error { return printProxyEntry(out, &nodes, entry(m), describe) })
}

func printProxyEntry[E any, M proxyEntry[E]](
	out *output.Printer, nodes *report.NodeColumn, e M, describe func(*output.Printer, M) string,
) error {
	paint := out.Colors.Bad
	if e.GetVerdict() == "allowed" {
		paint = out.Colors.Good
	}
	start := out.Colors.Dim.Sprint(time.Unix(0, e.GetTimeUnixNs()).In(out.Zone).Format("15:04:05.000000"))
	if e.GetNode() != "" {
		start = nodes.Cell(e.GetNode()) + start
	}
	return calls.PrintLine(out, e, start+" "+paint.Sprintf("%-9s", e.GetVerdict())+" "+describe(out, e))
}
