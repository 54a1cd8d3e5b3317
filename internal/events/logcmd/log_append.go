package logcmd

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/render"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/cli/witnessflag"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

func logAppend(conn *connection.Connection, out *output.Printer) *cobra.Command {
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
				args = []string{input.StdinPath}
			}
			files, err := gitops.FindFiles(out, cmd, args, input.Unknown)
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
				return exit.Usagef("%s: holds no event", files[0].Name)
			}
			return report.Append(conn, out, cmd, req)
		},
	}
	cmd.AddCommand(logAppendNote(conn, out))
	return gitops.WithRecursive(out.WithFlag(cmd))
}

func logAppendNote(conn *connection.Connection, out *output.Printer) *cobra.Command {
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
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("expected-revision") {
				e.ExpectedRevision = &expected
			}
			e.Payload = &eventpb.Event_Note{Note: note}
			return report.Append(conn, out, cmd, &varvev1.AppendRequest{Events: []*eventpb.Event{e}})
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
	return out.WithFlag(cmd)
}

// parseEvents parses JSON events, given one after another or in arrays.
func parseEvents(m input.File) ([]*eventpb.Event, error) {
	if m.Err != nil {
		return nil, exit.Usagef("%w", m.Err)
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
			return nil, exit.Usagef("%s: event %d: %w", m.Name, len(out)+1, err)
		}
		docs := []json.RawMessage{doc}
		if bytes.HasPrefix(doc, []byte("[")) {
			if err := json.Unmarshal(doc, &docs); err != nil {
				return nil, exit.Usagef("%s: %w", m.Name, err)
			}
		}
		for _, d := range docs {
			e := &eventpb.Event{}
			if err := pbjson.Unmarshal(d, e); err != nil {
				return nil, exit.Usagef("%s: event %d: %w", m.Name, len(out)+1, err)
			}
			out = append(out, e)
		}
	}
}

func showVerify(out *output.Printer, v *varvev1.VerifyResponse) {
	g := output.NewGrid()
	if v.First > v.Last {
		g.Add("Records", "none after "+human.Number(v.Last))
	} else {
		g.Add("Records", fmt.Sprintf("%d to %d", v.First, v.Last))
	}
	g.Add("Chain", human.OrDash(hex.EncodeToString(v.Chain)))
	g.Add("State digest", human.OrDash(hex.EncodeToString(v.StateDigest)))
	switch {
	case replayed(v):
		g.Add("Replay digest", hex.EncodeToString(v.ReplayDigest)+" "+render.MatchText(out, v.StateDigest, v.ReplayDigest))
	case v.Last > 0 && v.First > 1:
		g.Add("Replay digest", "- the records before "+human.Number(v.First)+" are gone")
	}
	if v.File != nil {
		g.Add("Signed", signedFile(v))
	}
	g.Add("Took", human.Duration(time.Duration(v.ReplayNanoseconds)))
	switch {
	case verified(v) && witnessflag.Report(v.Testimonies).ExitCode() != finding.ExitWell:
		g.Add("Verdict", out.Colors.Bad.Sprint("NOT CONFIRMED")+": the records fit together, but the witnesses do not confirm them")
	case verified(v):
		g.Add("Verdict", out.Colors.Good.Sprint("intact"))
	case v.Problem != "" && v.BadRevision == 0:
		g.Add("Verdict", out.Colors.Bad.Sprint("BROKEN")+": "+v.Problem)
	case v.Problem != "":
		g.Add("Verdict", out.Colors.Bad.Sprintf("BROKEN at revision %d", v.BadRevision)+": "+v.Problem)
	default:
		g.Add("Verdict", out.Colors.Bad.Sprint("BROKEN: the replay leads to another state"))
	}
	out.PrintGrid(g, "")
	witnessflag.ShowResults(out, v.Testimonies)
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
			return by + ", as the head of revision " + human.Number(t.Head.GetRevision())
		}
	}
	return by
}
