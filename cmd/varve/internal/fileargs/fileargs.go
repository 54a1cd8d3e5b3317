// Package fileargs reads the files and directories that the arguments of a command name.
package fileargs

import (
	"slices"

	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cmd/varve/internal/cmdline"
	"github.com/varve-net/varve/cmd/varve/internal/exit"
	"github.com/varve-net/varve/cmd/varve/internal/output"
	"github.com/varve-net/varve/internal/input"
)

// WithRecursive adds the flag for subfolders to a command that calls Find.
func WithRecursive(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().BoolP("recursive", "R", false, "also read the subdirectories of a directory that has files of its own")
	return cmd
}

// Find reads files, directories and standard input, and tells the user what it leaves out. The caller must look
// at the Err of each file.
func Find(out *output.Printer, cmd *cobra.Command, paths []string) ([]input.File, error) {
	if len(paths) == 0 {
		return nil, exit.Usagef("no file is given; name files or directories, or - for standard input")
	}
	recursive, _ := cmd.Flags().GetBool("recursive") // false without the flag
	files, notes, err := input.Find(paths, input.Options{Stdin: cmd.InOrStdin(), Recursive: recursive})
	if err != nil {
		return nil, &exit.Error{Code: exit.Usage, Err: err}
	}
	for _, note := range notes {
		out.Warn(note)
	}
	return files, nil
}

// WarnPassedOver warns about the objects that a command has left out, if there are any.
func WarnPassedOver(out *output.Printer, passed *input.PassedOver) {
	if w := passed.Warning(); w != nil {
		out.Warn(w.Problem + "; " + w.Remedy)
	}
}

// FindManifests is like Find, but leaves out the files that have only objects to pass over, and counts those.
// If that leaves no file, it returns the first one, so that its parser says what is missing.
func FindManifests(out *output.Printer, cmd *cobra.Command, paths []string, wanted input.Class) ([]input.File, error) {
	files, err := Find(out, cmd, paths)
	if len(files) < 2 {
		return files, err
	}
	var passed input.PassedOver
	kept := slices.DeleteFunc(slices.Clone(files), func(f input.File) bool { return passed.AddFile(f, wanted) })
	WarnPassedOver(out, &passed)
	if len(kept) == 0 {
		return files[:1], nil
	}
	return kept, nil
}

// ReadManifests is like FindManifests, but fails with the exit code if a file cannot be used.
func ReadManifests(out *output.Printer, cmd *cobra.Command, paths []string, wanted input.Class, code int) ([]input.File, error) {
	files, err := FindManifests(out, cmd, paths, wanted)
	if err != nil {
		return nil, err
	}
	return files, cmdline.EachOf(files, func(f input.File) error {
		if f.Err != nil {
			return &exit.Error{Code: code, Err: f.Err}
		}
		return nil
	})
}

// Sources remembers which file has which object, to notice one that replaces another from an earlier file.
type Sources map[string]string

// Add returns a warning if an earlier file has the object too, and else nil.
func (s Sources) Add(object, file string) *varvev1.PolicyWarning {
	earlier, twice := s[object]
	s[object] = file
	if !twice || earlier == file {
		return nil
	}
	return &varvev1.PolicyWarning{Source: file, Path: object, Problem: "replaces the one in " + earlier, Remedy: "remove one of the two"}
}
