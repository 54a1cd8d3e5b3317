// Package witnessflag has the flag --witness, which compares a log with heads that were signed earlier.
package witnessflag

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/verdict/finding"
)

// Flag is the value of --witness: heads, given as lines or in files.
type Flag struct {
	cmd   *cobra.Command // for standard input
	conn  *connection.Connection
	Given []string
}

// Add adds the flag to a command.
func Add(conn *connection.Connection, cmd *cobra.Command) *Flag {
	w := &Flag{cmd: cmd, conn: conn}
	cmd.Flags().StringArrayVar(&w.Given, "witness", nil,
		"a head that 'varve log head' printed earlier: the line itself, a file that contains it, or - for standard input; repeatable")
	return w
}

// Heads returns all heads that the flag was given.
func (w *Flag) Heads() ([]*witness.Head, error) {
	var out []*witness.Head
	for _, given := range w.Given {
		text, source := given, "--witness"
		if !witness.Contains(given) {
			b, err := w.read(given)
			if err != nil {
				return nil, &exit.Error{Code: exit.Usage, Err: fmt.Errorf("--witness: %w", err)}
			}
			text, source = string(b), given
		}
		heads, err := witness.Find(text)
		if err != nil {
			return nil, exit.Usagef("%s: %w", source, err)
		}
		if len(heads) == 0 {
			return nil, exit.Usagef("--witness: %s has no head; `varve log head` prints one", given)
		}
		out = append(out, heads...)
	}
	return out, nil
}

func (w *Flag) read(path string) ([]byte, error) {
	from := w.cmd.InOrStdin()
	if path != input.StdinPath {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		from = f
	}
	data, err := input.ReadBytes(from, input.MaxTotalBytes)
	text, _ := input.Text(data) // the text around the heads may be in any encoding
	return text, err
}

// Lines returns the heads in the form for requests. Without the flag they are those in a cluster's archive.
func (w *Flag) Lines() ([]string, error) {
	if len(w.Given) == 0 {
		return w.conn.ArchivedHeads(), nil
	}
	heads, err := w.Heads()
	var out []string
	for _, h := range heads {
		out = append(out, h.String())
	}
	return out, err
}

// Report returns what the comparison with some heads says. A head that is the same also confirms all that is older.
func Report(all []*varvev1.Testimony) (r finding.Report) {
	has := func(verdict varvev1.Testimony_Verdict) bool {
		return slices.ContainsFunc(all, func(t *varvev1.Testimony) bool { return t.Verdict == verdict })
	}
	r.Broken = has(varvev1.Testimony_DIFFERS)
	if len(all) > 0 && !r.Broken && !has(varvev1.Testimony_SAME) {
		r.Add(finding.Gap{Kind: finding.NotTested, Name: "of the witnesses", Detail: "no head can be compared any more; give a newer one"})
	}
	return r
}

// ShowResults prints the result of the comparison with each head.
func ShowResults(out *output.Printer, all []*varvev1.Testimony) {
	if len(all) == 0 {
		return
	}
	g := output.NewGrid("WITNESS", "SIGNED", "REVISION", "THE PAST UP TO IT")
	for _, t := range all {
		says := out.Colors.Good.Sprint("is the same")
		switch t.Verdict {
		case varvev1.Testimony_SAME:
			if t.Message != "" {
				says += "; " + t.Message
			}
		case varvev1.Testimony_DIFFERS:
			says = out.Colors.Bad.Sprint("IS ANOTHER") + ": " + t.Message
		case varvev1.Testimony_NOT_KEPT:
			says = out.Colors.Warn.Sprint("cannot be compared") + ": " + t.Message
		}
		if !t.KeyKnown {
			says += fmt.Sprintf(" (this head was signed with the key %x, which the log does not have)",
				t.Head.GetKey()[:min(8, len(t.Head.GetKey()))])
		}
		g.Add(t.Head.GetNode(), out.Time(t.Head.GetSignedUnixNs()), human.Number(t.Head.GetRevision()), says)
	}
	out.PrintGrid(g, "")
}

// VerifySigner checks who signed a file: one of the given heads must be signed with the same key. It returns the
// signer, or "nobody" and an error.
func VerifySigner(s *past.Source, heads []*witness.Head) (string, error) {
	h := s.Signed
	if h == nil {
		return "nobody", errors.New("no node signed it")
	}
	for _, kept := range heads {
		if kept.Key == h.Key && kept.Cluster == h.Cluster && kept.Node == h.Node {
			return fmt.Sprintf("node %s, with the key %s of the head of revision %d", h.Node, h.KeyID(), kept.Revision), nil
		}
	}
	if len(heads) > 0 {
		return "nobody", fmt.Errorf("it was signed as node %s with key %s, but none of the given heads has this key", h.Node, h.KeyID())
	}
	return "nobody", fmt.Errorf("it was signed as node %s with key %s, which is unknown here; "+
		"give a head of the log that you have kept: --witness FILE|LINE", h.Node, h.KeyID())
}
