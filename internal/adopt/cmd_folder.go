package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/kit/intent"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/input"
)

// folder is the one of `varve policy suggest --dir`.
type folder struct {
	client *api.Client
	out    *output.Printer
	dir    string
}

// update adds what is missing. If unused is not 0, it also marks the rules that nothing has used for so long.
func (f folder) update(ctx context.Context, suggest *varvev1.SuggestRequest, unused time.Duration) (err error) {
	req := &varvev1.UpdateFolderRequest{Suggest: suggest}
	req.Files, err = f.read()
	if err != nil {
		return fmt.Errorf("--dir: %w", err)
	}
	var found *varvev1.UnusedRulesResponse
	if unused != 0 {
		question := &varvev1.UnusedRulesRequest{Since: unused.String(), Namespace: suggest.Namespace}
		r, err := report.AskWithProgress[varvev1.UnusedRulesResponse](ctx, f.out, question, f.client.Rules.UnusedWithProgress)
		if err != nil {
			return err
		}
		found = r.Msg
	}
	if len(found.GetDoubts()) == 0 { // a gap may hide the use of a rule
		req.Unused = found
	}
	resp, err := f.client.Adoption.UpdateFolder(ctx, connect.NewRequest(req))
	if err != nil {
		return err
	}
	r := resp.Msg
	if req.Unused != found {
		r.Warnings, r.Doubts = append(r.Warnings, "no rule was marked as unused, since flows are missing"), append(r.Doubts, found.Doubts...)
	}
	if err := f.write(r.Changes); err != nil {
		return fmt.Errorf("--dir: %w", err)
	}
	if err := f.out.Print(r, func() { f.show(r.Changes) }); err != nil {
		return err
	}
	return finish(f.out, r)
}

// read returns the manifests and the ledgers, but nothing in hidden folders. A folder that does not exist is empty.
func (f folder) read() (all []*varvev1.FolderFile, _ error) {
	err := fs.WalkDir(os.DirFS(f.dir), ".", func(name string, d fs.DirEntry, err error) error {
		isManifest := slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(path.Ext(name)))
		switch {
		case name == "." && errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case d.IsDir() && name != "." && strings.HasPrefix(d.Name(), "."):
			return fs.SkipDir
		case d.IsDir() || (!isManifest && d.Name() != intent.Ledger):
			return nil
		}
		text, err := input.ReadFile(filepath.Join(f.dir, name))
		all = append(all, &varvev1.FolderFile{Path: name, Text: string(text)})
		return err
	})
	return all, err
}

func isLedger(c *varvev1.FolderChange) bool { return path.Base(c.File.GetPath()) == intent.Ledger }

// write writes the ledgers last. After an error, the next run then offers the same rules again.
func (f folder) write(changes []*varvev1.FolderChange) error {
	for _, ledgers := range []bool{false, true} {
		for _, c := range changes {
			if isLedger(c) != ledgers {
				continue
			}
			if err := f.writeFile(c.File); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f folder) writeFile(file *varvev1.FolderFile) error {
	name, err := filepath.Localize(file.GetPath()) //nolint:misspell // the library spells it so
	if err != nil {
		return fmt.Errorf("the agent has named the file %q: %w", file.GetPath(), err)
	}
	name = filepath.Join(f.dir, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil { //nolint:gosec // the umask decides, as for the user's other files
		return err
	}
	mode := fs.FileMode(0o644)
	if info, err := os.Stat(name); err == nil {
		mode = info.Mode().Perm()
		name, err = filepath.EvalSymlinks(name)
		if err != nil {
			return err
		}
	}
	return durable.Replace(name, mode, func(w io.Writer) error {
		_, err := io.WriteString(w, file.Text)
		return err
	})
}

func (f folder) show(changes []*varvev1.FolderChange) {
	g := output.NewGrid("FILE", "CHANGE")
	for _, c := range slices.DeleteFunc(slices.Clone(changes), isLedger) {
		var words []string
		switch rules := human.Plural(int(c.AddedRules), "rule"); {
		case c.Created:
			words = append(words, "created with "+rules)
		case c.AddedRules > 0:
			words = append(words, rules+" added")
		}
		if c.UnusedRules > 0 {
			words = append(words, human.Plural(int(c.UnusedRules), "rule")+" marked as unused")
		}
		g.Add(filepath.Join(f.dir, c.File.Path), cmp.Or(strings.Join(words, ", "), "its rules are used again"))
	}
	if len(g.Rows) == 0 {
		fmt.Fprintln(f.out.Stdout, "No file has changed.")
		return
	}
	f.out.PrintGrid(g, "")
}
