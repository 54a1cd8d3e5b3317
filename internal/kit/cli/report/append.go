package report

import (
	"fmt"
	"slices"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/unconfirmed"
)

// Append appends a group of events, and prints the result for each. It does not wait for any kernel.
func Append(conn *connection.Connection, out *output.Printer, cmd *cobra.Command, req *varvev1.AppendRequest) error {
	return sendAppend(conn, out, cmd, connect.NewRequest(req))
}

// AppendChange is like [Append], for events that all nodes must confirm.
func AppendChange(conn *connection.Connection, out *output.Printer, cmd *cobra.Command, req *varvev1.AppendRequest) error {
	return sendAppend(conn, out, cmd, unconfirmed.RequestIf(true, req))
}

func sendAppend(conn *connection.Connection, out *output.Printer, cmd *cobra.Command, req *connect.Request[varvev1.AppendRequest]) error {
	c, err := conn.Dial(cmd.Context())
	if err != nil {
		return err
	}
	resp, err := c.Log.Append(cmd.Context(), req)
	if err != nil {
		return err
	}
	r := OfChange(unconfirmed.Nodes(resp.Trailer()))
	r.Broken = slices.ContainsFunc(resp.Msg.Results, isRefused)
	return PrintBeside(out, resp.Msg, r, func() { showResults(out, resp.Msg) })
}

func isRefused(r *varvev1.AppendResult) bool {
	o := outcomeOf(r)
	return o != varvev1.Outcome_OUTCOME_APPLIED && o != varvev1.Outcome_OUTCOME_REPEAT
}

// outcomeOf returns the outcome of an event. The repeat of a rejected event counts as rejected.
func outcomeOf(r *varvev1.AppendResult) varvev1.Outcome {
	if r.Outcome == varvev1.Outcome_OUTCOME_REPEAT && r.Reason != "" {
		return varvev1.Outcome_OUTCOME_REJECTED
	}
	return r.Outcome
}

func showResults(out *output.Printer, resp *varvev1.AppendResponse) {
	for i, r := range resp.Results {
		what := "event"
		if len(resp.Results) > 1 {
			what = fmt.Sprintf("event %d", i+1)
		}
		switch outcomeOf(r) {
		case varvev1.Outcome_OUTCOME_APPLIED:
			fmt.Fprintf(out.Stdout, "%s %s at revision %d\n", what, out.Colors.Good.Sprint("applied"), r.Revision)
		case varvev1.Outcome_OUTCOME_REPEAT:
			fmt.Fprintf(out.Stdout, "%s %s: revision %d has the same request id\n", what, out.Colors.Warn.Sprint("not repeated"), r.Revision)
		case varvev1.Outcome_OUTCOME_CONFLICT:
			fmt.Fprintf(out.Stdout, "%s %s: %s\n", what, out.Colors.Bad.Sprint("in conflict"), r.Reason)
		case varvev1.Outcome_OUTCOME_REJECTED:
			if r.Revision == 0 {
				fmt.Fprintf(out.Stdout, "%s %s: %s\n", what, out.Colors.Bad.Sprint("rejected"), r.Reason)
				continue
			}
			fmt.Fprintf(out.Stdout, "%s %s, recorded at revision %d: %s\n", what, out.Colors.Bad.Sprint("rejected"), r.Revision, r.Reason)
		case varvev1.Outcome_OUTCOME_ABORTED:
			fmt.Fprintf(out.Stdout, "%s %s, like all of its group\n", what, out.Colors.Warn.Sprint("not recorded"))
		default:
			fmt.Fprintf(out.Stdout, "%s: outcome %s\n", what, r.Outcome)
		}
	}
}
