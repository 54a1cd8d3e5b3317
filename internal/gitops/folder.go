package gitops

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/input"
)

// The code in folder*.go makes the request with which `varve apply`, `varve diff` and `varve audit replay` send a folder of manifests.

// FolderFlags are those that these commands have.
type FolderFlags struct {
	Namespace       string // the default of its flag
	files           []string
	set             string
	prune, takeOver bool
}

// AddTo adds the flags to a command.
func (f *FolderFlags) AddTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVarP(&f.files, "filename", "f", nil, "a folder, a file, or - for standard input; repeatable")
	flags.StringVar(&f.set, "set", "",
		"name of the set that the objects join (default: the repository and path of the folder, or this host's name and the path)")
	flags.BoolVar(&f.prune, "prune", false, "delete the objects of the set that the files no longer have")
	flags.BoolVar(&f.takeOver, "take-over", false, "take the objects out of all other sets, as after renaming a set")
	usage := "namespace of objects that name none"
	if f.Namespace == "" {
		usage += " (default: default)"
	}
	flags.StringVarP(&f.Namespace, "namespace", "n", f.Namespace, usage)
	for _, name := range []string{"set", "namespace"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions)
	}
	WithTree(cmd)
	_ = flags.MarkHidden("recursive") // subfolders are always read; people type it out of habit
}

// Folder is what the arguments of a command name.
type Folder struct {
	Request *varvev1.ApplyObjectsRequest

	paths []string
	used  []string // the files that were read, relative to their argument
}

// Read reads the files. It fails if a part of them cannot be read.
func (f *FolderFlags) Read(out *output.Printer, cmd *cobra.Command, args []string) (*Folder, error) {
	paths := slices.Concat(f.files, args)
	if len(paths) == 0 {
		return nil, exit.Usagef("no folder is given; name one, or files, or - for standard input")
	}
	// An empty name is mostly a variable that a CI job has not set. The default set may be another folder's.
	if err := fsm.CheckSetName(f.set); err != nil && cmd.Flags().Changed("set") {
		return nil, exit.Usagef("--set: %w", err)
	}
	options, err := OptionsOf(cmd, ChartsFlag)
	if err != nil {
		return nil, err
	}
	if !options.Recursive && cmd.Flags().Changed("recursive") {
		return nil, exit.Usagef("--recursive: subfolders are always read; name the files instead")
	}
	options.Recursive = true
	options.Complete = !f.prune // a prune has stricter checks
	t, err := Find(cmd.Context(), paths, options)
	if errors.Is(err, ErrNoFiles) {
		return nil, exit.Nof("%w; nothing was changed", err)
	}
	if err != nil {
		return nil, &exit.Error{Code: exit.Usage, Err: err}
	}
	for _, note := range t.Notes {
		out.Warn(note)
	}
	folder := &Folder{
		paths:   paths,
		Request: &varvev1.ApplyObjectsRequest{Set: f.set, Prune: f.prune, TakeOver: f.takeOver},
	}
	if cmd.Flags().Changed("namespace") { // it becomes a part of the stored manifests
		folder.Request.Namespace = f.Namespace
	}
	if f.set == "" {
		source, err := sourceOf(cmd.Context(), paths, folder.Request.Namespace)
		if err != nil && f.prune {
			return nil, exit.Usagef("--prune: %w; name one with --set", err)
		}
		folder.Request.Set, folder.Request.SetIsSource = source, err == nil
	}
	for path := range t.Deployed {
		folder.used = append(folder.used, path)
	}
	problems := append(folder.take(t.Parts), t.Unread...)
	for _, paused := range t.Paused {
		if f.prune {
			problems = append(problems, paused.Error()+"; --prune would delete it, so remove the annotation or the manifest")
		} else {
			out.Warn(paused.Error())
		}
	}
	if f.prune {
		for _, path := range paths {
			problems = append(problems, unreadParts(cmd.Context(), path, t.Deployed)...)
		}
	}
	if len(problems) > 0 {
		return nil, exit.Nof("%s\nnothing was changed", strings.Join(human.FirstOf(problems, "more problems"), "\n"))
	}
	return folder, nil
}

// AskReplay puts the folder into a request for a replay. Only a single file is also tested against the past.
func (f *Folder) AskReplay(req *varvev1.AuditReplayRequest) {
	req.Apply = f.Request
	info, err := os.Stat(f.paths[0]) // standard input has none
	isFolder := err == nil && info.IsDir()
	req.OnlyChange = isFolder || len(f.paths) > 1 || f.Request.Prune
}

// take adds the files to the request, and returns the problems of the others.
func (f *Folder) take(parts []Part) (problems []string) {
	size := 0
	for _, p := range parts {
		if p.Err != nil {
			problems = append(problems, p.Err.Error())
			continue
		}
		if problem := p.Undecided(input.IsApplied); problem != nil {
			problems = append(problems, problem.Error())
		}
		size += len(p.Text)
		f.Request.Files = append(f.Request.Files, &varvev1.ManifestFile{Name: strings.ToValidUTF8(p.Name, "?"), Text: string(p.Text)})
	}
	if size > input.MaxBytes {
		problems = append(problems,
			fmt.Sprintf("the files have more than the limit of %d MiB; split them into folders with sets of their own", input.MaxBytes>>20))
	}
	return problems
}

// WarnOfFolder prints the warnings of a response.
func WarnOfFolder(out *output.Printer, resp *varvev1.ApplyObjectsResponse) {
	for _, w := range FolderWarnings(resp) {
		out.Warn(human.Printable(w))
	}
}

// FolderWarnings returns the warnings of a response as lines.
func FolderWarnings(resp *varvev1.ApplyObjectsResponse) (lines []string) {
	for _, w := range resp.GetWarnings() {
		lines = append(lines, exit.FindingLine(w.Source, w.Line, w.Path, w.Problem, w.Remedy))
	}
	return lines
}

// FolderLine says what happens to an object.
func FolderLine(o *varvev1.AppliedObject) string {
	if o.Reason != "" {
		return fmt.Sprintf("%s %s: %s", o.Stream, o.Action, o.Reason)
	}
	return o.Stream + " " + o.Action
}

// FolderChanges reports whether an object gets another value.
func FolderChanges(o *varvev1.AppliedObject) bool {
	return o.Action != "unchanged" && o.Action != "kept"
}

// FolderCounts returns a text such as "2 created, 7 unchanged".
func FolderCounts(objects []*varvev1.AppliedObject) string {
	counts := map[string]int{}
	for _, o := range objects {
		counts[o.Action]++
	}
	var parts []string
	for _, action := range []string{"created", "configured", "deleted", "unchanged", "kept"} {
		if counts[action] > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", counts[action], action))
		}
	}
	return strings.Join(parts, ", ")
}
