package bugtool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/policy"
)

// inFolder calls use with the path of a file that has the data, alone in a private folder.
func inFolder(name string, data []byte, use func(path string) error) (err error) {
	dir, err := os.MkdirTemp("", "varve-mask-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		return err
	}
	return use(path)
}

// ErrOnlyState is returned by [Masker.Log] if it has written the newest state, but no events.
var ErrOnlyState = errors.New("it has only the newest state, because its events could not be masked")

// Log writes an exported log with masked policies. Unless it had nothing to mask, the result has other chain values and digests,
// and no signature.
func (m *Masker) Log(ctx context.Context, w io.Writer, exported []byte) error {
	return inFolder("log", exported, func(path string) error {
		a, err := past.OpenArchive(ctx, path, slog.New(slog.DiscardHandler))
		if err != nil {
			return err
		}
		defer a.History.Close()
		last, _ := a.History.Last()
		masked, err := m.rewrite(ctx, a, a.History.First()-1)
		var partial error
		if err != nil {
			partial = fmt.Errorf("%w: %w", ErrOnlyState, err)
			masked, err = m.rewrite(ctx, a, last)
		}
		switch {
		case err != nil:
			return err
		case partial == nil && !m.Found():
			_, err = w.Write(exported)
			return err
		}
		return errors.Join(masked.write(w, a.History.Exported()), partial)
	})
}

// maskedLog is a state with the records after it.
type maskedLog struct {
	before, after fsm.View
	records       []log.Record
}

// rewrite masks the state at a revision, and all later records.
func (m *Masker) rewrite(ctx context.Context, a *past.Archive, base log.Revision) (*maskedLog, error) {
	before, err := a.ViewOnce(ctx, base)
	if err != nil {
		return nil, err
	}
	rewriter, err := fsm.NewRewriter(before, m.Policy)
	if err != nil {
		return nil, err
	}
	l := &maskedLog{before: rewriter.View()}
	if last, _ := a.History.Last(); last > base {
		err = a.History.Read(ctx, base+1, last, func(r log.Record) error {
			r.Event = append([]byte(nil), r.Event...)
			masked, err := rewriter.Add(r)
			l.records = append(l.records, masked)
			return err
		})
	}
	l.after = rewriter.View()
	return l, err
}

func (l *maskedLog) write(w io.Writer, original *eventpb.ArchiveHeader) error {
	chain := l.after.Chain()
	header := &eventpb.ArchiveHeader{
		Cluster: original.GetCluster(), Node: original.GetNode(), CreatedUnixNs: original.GetCreatedUnixNs(), Version: original.GetVersion(),
		First: uint64(l.before.Revision()) + 1, Last: uint64(l.after.Revision()), Chain: chain[:],
	}
	e, err := history.NewExporter(w, header, l.before.Chain())
	if err == nil && header.First > 1 {
		err = e.State(l.before.WriteSnapshot)
	}
	for i := 0; err == nil && i < len(l.records); i++ {
		err = e.Add(l.records[i], true)
	}
	if err != nil {
		return err
	}
	return e.Close()
}

// maskRule cuts the text of a rule at its first value, unless all its values are masked.
func maskRule(text string) string {
	words := strings.Split(text, " ")
	for i, word := range words {
		name, value, _ := strings.Cut(word, "=")
		if value != "" && name != "host" && !strings.HasPrefix(value, policy.Masked) {
			return strings.Join(append(words[:i], name+"="+policy.Masked), " ")
		}
	}
	return text
}

// MaskFlows writes a file of flows with masked requests. Stored flows may have texts that the proxy would mask today.
func MaskFlows(ctx context.Context, w io.Writer, exported []byte) error {
	if len(exported) == 0 {
		return nil
	}
	return inFolder(flows.FileName(1), exported, func(path string) error {
		store, err := flows.OpenReadOnly(filepath.Dir(path))
		if err != nil {
			return err
		}
		return store.ExportEdited(ctx, w, maskRequest)
	})
}

func maskRequest(r *flows.Request) {
	if r.Protocol == "" || r.Protocol == flows.ProtocolDNS {
		return
	}
	r.Path, r.Host, r.Problem = policy.MaskPath(r.Path), policy.MaskHost(r.Host), policy.MaskProblem(r.Problem)
	r.Rule = maskRule(r.Rule)
}
