package auditcmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func auditWhy(conn *connection.Connection, out *output.Printer) *cobra.Command {
	var req varvev1.WhyRequest
	var others []string
	var about varvev1.RequestQuestion
	cmd := &cobra.Command{
		Use:   "why --from PARTY --to PARTY --port PORT",
		Short: "Show whether a connection was allowed, and whose change decided it",
		Long: `
Tell whether a connection was allowed, at any revision. The first line says what the client
experiences, and since when. Then come the rule that decides or nearly allows it, the
change with its author, one remedy with its side effects, and what the packets did.
-o wide has all rules, events, assumptions and remedies. The exit code is 1 if the
connection was denied or failed, or one end did not exist. It is 4 if varve could not see
something that may change the answer.

varve has tried each remedy in a copy of the state. With --at, it prints one only if that
also repairs the present. The commands in JSON are those for the moment of --at.

A Deployment or another workload stands for all its pods, and gets the worst of their
verdicts. Write deploy/NAME or workload:NAME if an endpoint has the same name.

Addresses that --from learned from DNS count until they expire. With --method, --path,
--host, --header or --server-name, the question is about a request on the connection; with
--dns-name, about a DNS query.

--to is whatever the client dials: an endpoint, a node, a DNS name, or a service by its
name, by one of its addresses or at a NodePort. The reason need not be a policy: it may
be a refused DNS query, a deleted service, or one without a ready backend.

For a connection to another cluster, this cluster's log has only its own policies. With
--other, varve also asks the other cluster's log, and proves that it is the log which this
cluster has followed.`,
		Example: `
  varve audit why --from web --to db --port 5432
  varve audit why --from shop/deploy/web --to service:shop/db --port 5432 -o wide
  varve audit why --from web --to api --port 80 --method DELETE --path /orders/1
  varve audit why --from web --to 192.0.2.53 --port 53/udp --dns-name api.example.com
  varve audit why --from web --to db --port 5432 --at 2026-03-01T03:00:00Z -o json
  varve audit why --from web --to west/shop/db --port 5432 --other west=west.varve`,
		Args: cmdline.NoArgs,
		RunE: conn.WithClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Request = cmdline.RequestFromFlags(&about)
			resp, err := c.Audit.Why(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			for _, other := range others {
				if err := queryOtherCluster(cmd.Context(), conn.Other(), out, resp.Msg, &req, other); err != nil {
					return fmt.Errorf("--other %s: %w", other, err)
				}
			}
			own := reportOf(resp.Msg)
			if req.At != "" && out.Format == output.Table {
				own = withPresentRemedy(cmd.Context(), c, &req, resp.Msg)
			}
			show := func() {
				showWhy(out, resp.Msg, own)
				for _, o := range resp.Msg.Others {
					showOther(out, o, req.At != "")
				}
			}
			return cmp.Or(out.Print(resp.Msg, show), report.Exit(withOthers(own, resp.Msg.Others)))
		}),
	}
	addQuestionFlags(conn, cmd, &req.From, &req.To, &req.Port, &about)
	cmd.Flags().StringArrayVar(&others, "other", nil, "CLUSTER=FILE or CLUSTER=CONTEXT: also ask the log of that cluster, repeatable")
	return cmdline.WithAt(out, out.WithFlag(cmd), &req.At)
}

// queryOtherCluster asks the log of another cluster about the same connection. It names client and server by their
// addresses, since the clusters may use different names for each other.
func queryOtherCluster(
	ctx context.Context, other *connection.Connection, out *output.Printer, own *varvev1.WhyResponse, req *varvev1.WhyRequest, where string,
) error {
	name, where, _ := strings.Cut(where, "=")
	i := slices.IndexFunc(own.Clusters, func(c *varvev1.KnownCluster) bool { return c.Name == name })
	if i < 0 || where == "" {
		return exit.Usagef("give CLUSTER=FILE or CLUSTER=CONTEXT, where CLUSTER is the client's or the server's cluster")
	}
	if _, err := os.Stat(where); err == nil {
		other.Archive = where
	} else {
		other.Context = where
	}
	defer func() { _ = other.Close() }() // nothing was written, so an error does not matter
	c, err := other.Dial(ctx)
	if err != nil {
		return err
	}
	known := own.Clusters[i]
	then, err := c.Audit.At(ctx, connect.NewRequest(&varvev1.AuditAtRequest{At: strconv.FormatUint(known.Revision, 10), Summary: true}))
	if err != nil {
		return err
	}
	ask := &varvev1.WhyRequest{From: own.From.Address, To: own.To.Address, Port: req.Port, Request: req.Request}
	if backend, err := netip.ParseAddrPort(own.Service.GetJudged()); err == nil {
		_, protocol, _ := strings.Cut(own.Service.Port, "/")
		ask.Port = fmt.Sprintf("%d/%s", backend.Port(), protocol)
	}
	if req.At != "" {
		ask.At = time.Unix(0, cmp.Or(own.AskedUnixNs, own.TimeUnixNs)).UTC().Format(time.RFC3339Nano)
	}
	why, err := c.Audit.Why(ctx, connect.NewRequest(ask))
	if err != nil {
		return err
	}
	now, err := c.Audit.At(ctx, connect.NewRequest(&varvev1.AuditAtRequest{At: strconv.FormatUint(why.Msg.Revision, 10), Summary: true}))
	if err != nil {
		return err
	}
	own.Others = append(own.Others, &varvev1.ClusterWhy{
		Cluster: known,
		Proven:  bytes.Equal(then.Msg.Chain, known.Chain),
		Why:     why.Msg,
		Chain:   now.Msg.Chain,
	})
	return nil
}

// showOther prints what the log of the other cluster says about the connection.
func showOther(out *output.Printer, o *varvev1.ClusterWhy, isPast bool) {
	heading(out, fmt.Sprintf("The log of cluster %s says, at revision %d, chain value %x",
		o.Cluster.Name, o.Why.Revision, o.Chain[:min(len(o.Chain), 6)]))
	if o.Proven {
		fmt.Fprintf(out.Stdout, "%s: this cluster was told the same chain value for revision %d, %x\n",
			out.Colors.Good.Sprint("proven"), o.Cluster.Revision, o.Cluster.Chain[:min(len(o.Cluster.Chain), 6)])
	} else {
		fmt.Fprintf(out.Stdout, "%s: this cluster was told another chain value for revision %d, so this is another log, or somebody changed it\n",
			out.Colors.Bad.Sprint("not proven"), o.Cluster.Revision)
	}
	r := reportOf(o.Why)
	switch {
	case isPast && len(o.Why.Diagnosis.GetCommands()) > 0:
		r = withRemedy(r, finding.AskPresent)
	case len(finding.In(r.Findings, finding.Remedy)) > 0:
		r.Add(finding.InCluster{Name: o.Cluster.Name})
	}
	showWhy(out, o.Why, r)
}

// showWhy prints the short answer. With -o wide it prints all findings, and then the tables on which they rest.
func showWhy(out *output.Printer, w *varvev1.WhyResponse, r finding.Report) {
	if !out.Wide {
		report.Write(out, out.Stdout, r)
		return
	}
	report.Write(out, out.Stdout, withEvents(r, w))
	fmt.Fprintf(out.Stdout, "\nAsked: %s -> %s, port %s, at %s\n",
		partyText(out, w.From), partyText(out, w.To), w.Port, out.RevisionAt(w.Revision, w.TimeUnixNs))
	fmt.Fprintln(out.Stdout)
	showBackends(out, w)
	showSides(out, w)
	showEvents(out, w.Events)
	if len(w.Notes) > 0 {
		heading(out, "Notes in the hour before")
		showNotes(out, w.Notes)
	}
}

// showSides prints what policy says, if the connection gets that far.
func showSides(out *output.Printer, w *varvev1.WhyResponse) {
	g := output.NewGrid("DIRECTION", "OF", "VERDICT", "BECAUSE", "ROW").Optional("ROW")
	for _, s := range w.Sides {
		if s.Reason == string(verdict.NotEvaluated) {
			return
		}
		verdict := "allow"
		if !s.Allowed {
			verdict = "deny"
		} else if isAudited(w, s) {
			verdict = "audit"
		}
		g.Add(s.Direction, s.Subject, render.Verdict(out, verdict),
			strings.Join(append(slices.Clone(s.PassedBy), sideReason(s)), "\n"), human.OrDash(s.Row))
	}
	out.PrintGrid(g, "")
	render.ShowVerdictService(out, w.Service)
	for _, s := range w.Sides {
		render.ShowLearned(out, s.Subject, s.ByName, s.Facts)
	}
	fmt.Fprintln(out.Stdout)
}

// isAudited reports whether only audit mode lets a direction pass.
func isAudited(w *varvev1.WhyResponse, s *varvev1.AuditSide) bool {
	return len(s.IsolatedBy) > 0 || slices.ContainsFunc(w.Findings, func(f *findingpb.Finding) bool {
		return f.Kind == string(finding.Audited) && f.Direction == s.Direction
	})
}

// isExpiry reports whether nothing but the end of a TTL has caused a flip. Its event is then the DNS response.
func isExpiry(f *varvev1.AuditFlip) bool {
	return len(f.Expired) > 0 && f.Expired[0].Revision == f.Event.GetRevision()
}

// flipWords returns the results before and after a flip. If the outcome has stayed, they have the reasons too.
// A denial of one family names it.
func flipWords(f *varvev1.AuditFlip, colour func(outcome string) string) (before, after string) {
	word := func(outcome, reason string) string {
		switch {
		case reason == string(verdict.ResultIPv4Denied):
			return colour(outcome) + " (only IPv4)"
		case reason == string(verdict.ResultIPv6Denied):
			return colour(outcome) + " (only IPv6)"
		case f.Before != f.After || reason == outcome:
			return colour(outcome)
		}
		return colour(outcome) + " (" + reason + ")"
	}
	return word(f.Before, f.ReasonBefore), word(f.After, f.Reason)
}

func sideReason(s *varvev1.AuditSide) string {
	switch {
	case s.Reason == string(verdict.ByRequest), s.Reason == string(verdict.ByDNSName):
		return s.Reason + "; " + strings.Join(s.Rules, ", ") + " opens the port for " + s.Requests
	case len(s.Rules) > 0:
		return strings.Join(s.Rules, ", ")
	case len(s.IsolatedBy) > 0:
		return s.Reason + ": isolated by " + strings.Join(s.IsolatedBy, ", ")
	}
	return s.Reason
}
