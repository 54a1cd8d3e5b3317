package output

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/input"
)

// WithForce adds the flag that lets a command replace what exists.
func WithForce(cmd *cobra.Command, force *bool, what string) *cobra.Command {
	cmd.Flags().BoolVar(force, "force", false, "replace "+what)
	return cmd
}

// CheckNew returns an error if writing to a path would destroy something. An empty file, a pipe and a device have nothing
// to lose.
func CheckNew(path string, force bool) error {
	info, err := os.Stat(path)
	hasContent := err == nil && info.Mode().IsRegular() && info.Size() > 0 // the write reports other errors
	if force || path == input.StdinPath || !hasContent {
		return nil
	}
	return exit.Nof("%s: exists; choose another name, or give --force to replace it", path)
}

// WriteFile writes to standard output or to a file. The file appears only when it is complete: after an error, an old file
// is unchanged. Without force, it refuses to replace a file.
func (p *Printer) WriteFile(path string, force bool, write func(io.Writer) error) error {
	if path == "" || path == input.StdinPath {
		w := bufio.NewWriter(p.Data)
		if err := write(w); err != nil {
			return err
		}
		return w.Flush()
	}
	if err := CheckNew(path, force); err != nil {
		return err
	}
	defer p.Busy("writing " + filepath.Base(path))()
	var exists error
	err := durable.ReplaceShared(path, func(w io.Writer) error {
		if err := write(w); err != nil {
			return err
		}
		exists = CheckNew(path, force) // another command may have been faster
		return exists
	})
	if err != nil && exists == nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return exists
}
