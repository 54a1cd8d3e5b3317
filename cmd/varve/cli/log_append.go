package cli

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

func (a *app) logAppend() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "append [FILE|-]",
		Short: "Append events, as JSON",
		Long: `
Append events, as JSON of varve.event.v1.Event. Only the payload, request_id and
expected_revision are taken; time, actor, origin and stream are set by the agent.
Several events, one after the other or in an array, are one atomic group. Without a
file, standard input is read.

The exit code is 1 if an event was rejected or in conflict.`,
		Example: `
  echo '{"namespace_set": {"name": "shop", "labels": {"team": "sales"}},
         "request_id": "shop-1", "expected_revision": 0}' | varve log append
  varve log append events.json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				args = []string{stdinName}
			}
			files, err := a.findFiles(args)
			if err != nil {
				return err
			}
			req := &varvev1.AppendRequest{}
			for _, f := range files {
				events, err := parseEvents(f)
				if err != nil {
					return err
				}
				req.Events = append(req.Events, events...)
			}
			if len(req.Events) == 0 {
				return usagef("%s: holds no event", files[0].Name)
			}
			return a.appendEvents(cmd, req)
		},
	}
	cmd.AddCommand(a.logAppendNote())
	return a.withRecursive(a.withOutput(cmd))
}

// appendEvents appends a group of events and prints the result for each.
func (a *app) appendEvents(cmd *cobra.Command, req *varvev1.AppendRequest) error {
	c, err := a.dial()
	if err != nil {
		return err
	}
	resp, err := c.Log.Append(cmd.Context(), connect.NewRequest(req))
	if err != nil {
		return err
	}
	if err := a.print(resp.Msg, func() { a.showResults(resp.Msg) }); err != nil {
		return err
	}
	for _, r := range resp.Msg.Results {
		if o := outcomeOf(r); o != varvev1.Outcome_OUTCOME_APPLIED && o != varvev1.Outcome_OUTCOME_REPEAT {
			return errNo
		}
	}
	return nil
}

// outcomeOf returns the outcome of an event. The repeat of a rejected event counts as rejected.
func outcomeOf(r *varvev1.AppendResult) varvev1.Outcome {
	if r.Outcome == varvev1.Outcome_OUTCOME_REPEAT && r.Reason != "" {
		return varvev1.Outcome_OUTCOME_REJECTED
	}
	return r.Outcome
}

func (a *app) logAppendNote() *cobra.Command {
	note, e := &eventpb.Note{}, &eventpb.Event{}
	var expected uint64
	cmd := &cobra.Command{
		Use:   "note --stream NAME --json VALUE",
		Short: "Add a note to the log",
		Long: `
Put a note into the log, such as that a version was deployed. It changes nothing, and
"varve audit" shows it beside what happened then. Its stream in the log is "note/" and
the name that you give; the value is any JSON of up to 64 KiB.`,
		Example: `
  varve log append note --stream deploy/shop --json '{"version": "2.1"}'
  varve log read --stream note/deploy`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("expected-revision") {
				e.ExpectedRevision = &expected
			}
			e.Payload = &eventpb.Event_Note{Note: note}
			return a.appendEvents(cmd, &varvev1.AppendRequest{Events: []*eventpb.Event{e}})
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&note.Stream, "stream", "", "subject of the note: names separated by slashes, such as deploy/shop")
	flags.StringVar(&note.Json, "json", "", "content of the note")
	flags.StringVar(&e.RequestId, "request-id", "", "up to 64 bytes; a retry with the same id records the note only once")
	flags.Uint64Var(&expected, "expected-revision", 0, "record it only if the subject's last note has this revision; 0: if there is none")
	for _, flag := range []string{"stream", "json"} {
		_ = cmd.MarkFlagRequired(flag)
	}
	for _, flag := range []string{"stream", "json", "request-id", "expected-revision"} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.NoFileCompletions)
	}
	return a.withOutput(cmd)
}

// parseEvents parses JSON events, given one after another or in arrays.
func parseEvents(m input.File) ([]*eventpb.Event, error) {
	if m.Err != nil {
		return nil, usagef("%w", m.Err)
	}
	var out []*eventpb.Event
	dec := json.NewDecoder(bytes.NewReader(m.Text))
	for {
		var doc json.RawMessage
		err := dec.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return out, nil
		}
		if err != nil {
			return nil, usagef("%s: event %d: %w", m.Name, len(out)+1, err)
		}
		docs := []json.RawMessage{doc}
		if bytes.HasPrefix(doc, []byte("[")) {
			if err := json.Unmarshal(doc, &docs); err != nil {
				return nil, usagef("%s: %w", m.Name, err)
			}
		}
		for _, d := range docs {
			e := &eventpb.Event{}
			if err := pbjson.Unmarshal(d, e); err != nil {
				return nil, usagef("%s: event %d: %w", m.Name, len(out)+1, err)
			}
			out = append(out, e)
		}
	}
}

func (a *app) showResults(resp *varvev1.AppendResponse) {
	for i, r := range resp.Results {
		what := "event"
		if len(resp.Results) > 1 {
			what = fmt.Sprintf("event %d", i+1)
		}
		switch outcomeOf(r) {
		case varvev1.Outcome_OUTCOME_APPLIED:
			fmt.Fprintf(a.stdout, "%s %s at revision %d\n", what, a.colors.good.Sprint("applied"), r.Revision)
		case varvev1.Outcome_OUTCOME_REPEAT:
			fmt.Fprintf(a.stdout, "%s %s: revision %d has the same request id\n", what, a.colors.warn.Sprint("not repeated"), r.Revision)
		case varvev1.Outcome_OUTCOME_CONFLICT:
			fmt.Fprintf(a.stdout, "%s %s: %s\n", what, a.colors.bad.Sprint("in conflict"), r.Reason)
		case varvev1.Outcome_OUTCOME_REJECTED:
			if r.Revision == 0 {
				fmt.Fprintf(a.stdout, "%s %s: %s\n", what, a.colors.bad.Sprint("rejected"), r.Reason)
				continue
			}
			fmt.Fprintf(a.stdout, "%s %s, recorded at revision %d: %s\n", what, a.colors.bad.Sprint("rejected"), r.Revision, r.Reason)
		case varvev1.Outcome_OUTCOME_ABORTED:
			fmt.Fprintf(a.stdout, "%s %s, like all of its group\n", what, a.colors.warn.Sprint("not recorded"))
		default:
			fmt.Fprintf(a.stdout, "%s: outcome %s\n", what, r.Outcome)
		}
	}
}

func (a *app) showVerify(v *varvev1.VerifyResponse) {
	g := newGrid()
	if v.First > v.Last {
		g.add("Records", "none after "+number(v.Last))
	} else {
		g.add("Records", fmt.Sprintf("%d to %d", v.First, v.Last))
	}
	g.add("Chain", orDash(hex.EncodeToString(v.Chain)))
	g.add("State digest", orDash(hex.EncodeToString(v.StateDigest)))
	switch {
	case replayed(v):
		g.add("Replay digest", hex.EncodeToString(v.ReplayDigest)+" "+a.matchText(v.StateDigest, v.ReplayDigest))
	case v.Last > 0 && v.First > 1:
		g.add("Replay digest", "- the records before "+number(v.First)+" are gone")
	}
	if v.File != nil {
		g.add("Signed", signedFile(v))
	}
	g.add("Took", duration(time.Duration(v.ReplayNanoseconds)))
	switch {
	case verified(v):
		g.add("Verdict", a.colors.good.Sprint("intact"))
	case v.Problem != "" && v.BadRevision == 0:
		g.add("Verdict", a.colors.bad.Sprint("BROKEN")+": "+v.Problem)
	case v.Problem != "":
		g.add("Verdict", a.colors.bad.Sprintf("BROKEN at revision %d", v.BadRevision)+": "+v.Problem)
	default:
		g.add("Verdict", a.colors.bad.Sprint("BROKEN: the replay leads to another state"))
	}
	a.printGrid(g, "")
	a.showWitnessResults(v.Testimonies)
}

// signedFile returns who signed an exported file, and whether one of the given heads has the same key.
func signedFile(v *varvev1.VerifyResponse) string {
	h := v.File.Head
	if h == nil {
		return "by nobody: somebody may have changed outcomes and times in the file, or left out records"
	}
	by := fmt.Sprintf("by node %s, key %x", h.Node, h.Key[:min(8, len(h.Key))])
	for _, t := range v.Testimonies {
		if t.Head.GetNode() == h.Node && string(t.Head.GetKey()) == string(h.Key) {
			return by + ", as the head of revision " + number(t.Head.GetRevision())
		}
	}
	return by
}
