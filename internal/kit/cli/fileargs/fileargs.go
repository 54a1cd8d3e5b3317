// Package fileargs reads the files and directories that the arguments of a command name.
package fileargs

import (
	"io"

	"github.com/spf13/cobra"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/input"
)

// ReadFile returns the text of one file, or of standard input for "-".
func ReadFile(stdin io.Reader, path string) ([]byte, error) {
	if path == input.StdinPath {
		return input.Read("stdin", stdin)
	}
	return input.ReadFile(path)
}

// WarnPassedOver warns about the objects that a command has left out, if there are any.
func WarnPassedOver(out *output.Printer, passed *input.PassedOver) {
	if w := passed.Warning(); w != nil {
		out.Warn(w.Problem + "; " + w.Remedy)
	}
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

// Manifests reads files, folders and repositories, for a command of a feature that package gitops imports.
type Manifests struct {
	// WithFlags adds the flags that Read looks at.
	WithFlags func(*cobra.Command) *cobra.Command
	// Read returns the files that have objects of the class wanted. It fails with the exit code if a file cannot be used.
	Read func(out *output.Printer, cmd *cobra.Command, paths []string, wanted input.Class, code int) ([]input.File, error)
}
