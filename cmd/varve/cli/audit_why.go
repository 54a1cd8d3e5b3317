package cli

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
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict"
)

func (a *app) auditWhy() *cobra.Command {
	var req varvev1.WhyRequest
	var others []string
	var about varvev1.RequestQuestion
	cmd := &cobra.Command{
		Use:   "why --from PARTY --to PARTY --port PORT",
		Short: "Show whether a connection was allowed, and whose change decided it",
		Long: `
Tell whether a connection was allowed, at any revision. The answer has the verdict of
both directions, the rules that decided, the events that led to these rules and to the
identities of both ends, and the event that last changed the outcome. For a denied
connection, varve undoes earlier changes in a copy of the state. It names those without
which the connection would work, and the commands that undo them. Addresses that
--from learned from DNS count until they expire. With --method, --path, --host, --header
or --server-name, the question is about a request on the connection; with --dns-name,
about a question to a DNS server. The exit code is 1 if the connection was denied, or one
end did not exist.

--to is whatever the client dials: an endpoint, a node, a DNS name, or a service by its
name, by one of its addresses or at a node port. The reason need not be a policy: it may
be a refused DNS query, a deleted service, or one without a ready backend.

For a connection to another cluster, this cluster's log has only its own policies. With
--other, varve also asks the other cluster's log, and proves that it is the log which this
cluster has followed.`,
		Example: `
  varve audit why --from web --to db --port 5432
  varve audit why --from web --to service:shop/db --port 5432
  varve audit why --from web --to api --port 80 --method DELETE --path /orders/1
  varve audit why --from web --to 192.0.2.53 --port 53/udp --dns-name api.example.com
  varve audit why --from web --to db --port 5432 --at 2026-03-01T03:00:00Z -o json
  varve audit why --from web --to west/shop/db --port 5432 --other west=west.varve`,
		Args: noArgs,
		RunE: a.withClient(func(c *api.Client, cmd *cobra.Command, _ []string) error {
			req.Request = requestFromFlags(&about)
			resp, err := c.Audit.Why(cmd.Context(), connect.NewRequest(&req))
			if err != nil {
				return err
			}
			for _, other := range others {
				if err := a.queryOtherCluster(cmd.Context(), resp.Msg, &req, other); err != nil {
					return fmt.Errorf("--other %s: %w", other, err)
				}
			}
			if err := a.print(resp.Msg, func() { a.showWhy(resp.Msg) }); err != nil {
				return err
			}
			for _, o := range resp.Msg.Others {
				if !o.Proven || o.Why.Outcome != "allowed" {
					return errNo
				}
			}
			if resp.Msg.Outcome != "allowed" {
				return errNo
			}
			return nil
		}),
	}
	a.addQuestionFlags(cmd, &req.From, &req.To, &req.Port, &about)
	cmd.Flags().StringArrayVar(&others, "other", nil, "CLUSTER=FILE or CLUSTER=CONTEXT: also ask the log of that cluster, repeatable")
	return a.withAt(a.withOutput(cmd), &req.At)
}

// queryOtherCluster asks the log of another cluster about the same connection. It names client and server by their
// addresses, since the clusters may use different names for each other.
func (a *app) queryOtherCluster(ctx context.Context, own *varvev1.WhyResponse, req *varvev1.WhyRequest, where string) error {
	name, where, _ := strings.Cut(where, "=")
	i := slices.IndexFunc(own.Clusters, func(c *varvev1.KnownCluster) bool { return c.Name == name })
	if i < 0 || where == "" {
		return usagef("give CLUSTER=FILE or CLUSTER=CONTEXT, where CLUSTER is the client's or the server's cluster")
	}
	other := newApp(a.stdin, a.stdout, a.stderr)
	if _, err := os.Stat(where); err == nil {
		other.archive = where
	} else {
		other.context = where
	}
	defer func() { _ = other.close() }() // nothing was written, so an error does not matter
	c, err := other.dial()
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
	own.Others = append(own.Others, &varvev1.ClusterWhy{Cluster: known, Proven: bytes.Equal(then.Msg.Chain, known.Chain), Why: why.Msg, Chain: now.Msg.Chain})
	return nil
}

// showOther prints what the log of the other cluster says about the connection.
func (a *app) showOther(o *varvev1.ClusterWhy) {
	a.heading(fmt.Sprintf("The log of cluster %s says, at revision %d, chain value %x", o.Cluster.Name, o.Why.Revision, o.Chain[:min(len(o.Chain), 6)]))
	if o.Proven {
		fmt.Fprintf(a.stdout, "%s: this cluster was told the same chain value for revision %d, %x\n", a.colors.good.Sprint("proven"), o.Cluster.Revision, o.Cluster.Chain[:min(len(o.Cluster.Chain), 6)])
	} else {
		fmt.Fprintf(a.stdout, "%s: this cluster was told another chain value for revision %d, so this is another log, or somebody changed it\n", a.colors.bad.Sprint("not proven"), o.Cluster.Revision)
	}
	a.showWhy(o.Why)
}

func (a *app) showWhy(w *varvev1.WhyResponse) {
	defer func() {
		for _, o := range w.Others {
			a.showOther(o)
		}
	}()
	defer func() {
		if len(w.Notes) > 0 {
			a.heading("Notes in the hour before")
			a.showNotes(w.Notes)
		}
	}()
	fmt.Fprintf(a.stdout, "%s  %s -> %s, port %s, at %s\n\n", a.outcome(w.Outcome), a.partyText(w.From), a.partyText(w.To), w.Port, a.revisionAt(w.Revision, w.TimeUnixNs))
	a.showExplanation(w.Reason, w.Explanation, w.Caveat)
	a.showSides(w)
	a.showEvents(w.Events)
	fmt.Fprintln(a.stdout)
	a.showFlip(w)
	a.showDiagnosis(w)
}

func (a *app) showFlip(w *varvev1.WhyResponse) {
	f := w.Flip
	if f == nil {
		fmt.Fprintf(a.stdout, "It has been so since the oldest record kept (revision %d).\n", w.HeldFrom)
		return
	}
	before, after := a.flipWords(f)
	switch {
	case isExpiry(f):
		fmt.Fprintf(a.stdout, "Last changed from %s to %s at %s, by no event: the address learned at revision %d expired\n",
			before, after, a.formatUTC(f.TimeUnixNs), f.Event.GetRevision())
		return
	case f.Trigger != nil:
		fmt.Fprintf(a.stdout, "The trigger, but not the cause, was %s\n", a.eventSentence(f.Trigger))
	case len(f.Expired) > 0:
		fmt.Fprintf(a.stdout, "The trigger, but not the cause, was the end of a TTL at %s.\n", a.formatUTC(f.TimeUnixNs))
	}
	fmt.Fprintf(a.stdout, "Last changed from %s to %s by %s\n", before, after, a.eventSentence(f.Event))
	if f.Revert != "" && w.Diagnosis == nil {
		fmt.Fprintln(a.stdout, "To undo that change:", f.Revert)
	}
}

func (a *app) eventSentence(e *varvev1.AuditEvent) string {
	cells := a.eventCells(e)
	return fmt.Sprintf("revision %s, %s, by %s: %s", cells[0], cells[1], cells[2], cells[3])
}

// showDiagnosis prints what would repair a denied connection.
func (a *app) showDiagnosis(w *varvev1.WhyResponse) {
	d := w.Diagnosis
	if d == nil {
		return
	}
	fmt.Fprintln(a.stdout, d.Text)
	for _, e := range d.Causes {
		if len(d.Causes) > 1 || e.Revision != w.Flip.GetEvent().GetRevision() || len(e.Roles) > 0 {
			fmt.Fprintln(a.stdout, "  "+strings.Join(append([]string{a.eventSentence(e)}, e.Roles...), "; "))
		}
	}
	what := "that change"
	if len(d.Causes) > 1 {
		what = "these changes"
	}
	for _, command := range d.Commands {
		fmt.Fprintf(a.stdout, "To undo %s: %s\n", what, command)
	}
	for _, e := range d.AlsoUndone {
		fmt.Fprintf(a.stdout, "That also undoes %s\n", a.eventSentence(e))
	}
}

// showSides prints what policy says, if the connection gets that far.
func (a *app) showSides(w *varvev1.WhyResponse) {
	g := newGrid("DIRECTION", "OF", "VERDICT", "BECAUSE", "ROW").optional("ROW")
	for _, s := range w.Sides {
		if s.Reason == string(verdict.NotEvaluated) {
			return
		}
		verdict := "allow"
		if !s.Allowed {
			verdict = "deny"
		}
		g.add(s.Direction, s.Subject, a.verdict(verdict), strings.Join(append(slices.Clone(s.PassedBy), sideReason(s)), "\n"), orDash(s.Row))
	}
	a.printGrid(g, "")
	a.showVerdictService(w.Service)
	for _, s := range w.Sides {
		a.showLearned(s.Subject, s.ByName, s.Facts)
	}
	fmt.Fprintln(a.stdout)
}

// isExpiry reports whether nothing but the end of a TTL has caused a flip. Its event is then the DNS response.
func isExpiry(f *varvev1.AuditFlip) bool {
	return len(f.Expired) > 0 && f.Expired[0].Revision == f.Event.GetRevision()
}

// flipWords returns the results before and after a flip. If the outcome has stayed, they have the reasons too.
// A denial of one family names it.
func (a *app) flipWords(f *varvev1.AuditFlip) (before, after string) {
	word := func(outcome, reason string) string {
		switch {
		case reason == string(verdict.ResultIPv4Denied):
			return a.outcome(outcome) + " (only IPv4)"
		case reason == string(verdict.ResultIPv6Denied):
			return a.outcome(outcome) + " (only IPv6)"
		case f.Before != f.After || reason == outcome:
			return a.outcome(outcome)
		}
		return a.outcome(outcome) + " (" + reason + ")"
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
