package cli

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/input"
)

// The code behind these flags and arguments needs a path, because it seeks, reads twice, or is a library's.
// For "-" it gets a copy of standard input.
var (
	// pathFlags has the number of bytes to copy at most. Their readers refuse a text with more than input.MaxBytes.
	pathFlags = map[string]int64{
		"log":        math.MaxInt64,
		"other":      math.MaxInt64,
		"kubeconfig": math.MaxInt64,
		"config":     input.MaxBytes + 1,
	}
	commandsWithPath = []string{"snapshot inspect", "snapshot restore"}
)

// standardInput can be read to its end only once, so that a second "-" does not pass as an empty file.
type standardInput struct {
	from  io.Reader
	ended bool
	file  *os.File // the copy, or nil
	path  string   // opens the copy
}

func (s *standardInput) Read(p []byte) (int, error) {
	if s.ended {
		return 0, exit.Usagef("standard input can be read only once; give - once, and name a file for the other")
	}
	n, err := s.from.Read(p)
	s.ended = errors.Is(err, io.EOF)
	return n, err
}

// replaceDashes replaces "-" by the path of a copy, in pathFlags and in the argument of commandsWithPath.
func (s *standardInput) replaceDashes(cmd *cobra.Command, args []string) (err error) {
	if slices.Contains(commandsWithPath, commandName(cmd)) && slices.Equal(args, []string{input.StdinPath}) {
		err = s.save(math.MaxInt64)
		args[0] = s.path
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if err != nil || pathFlags[f.Name] == 0 {
			return
		}
		if err = s.replaceInFlag(f); err != nil {
			err = fmt.Errorf("--%s: %w", f.Name, err)
		}
	})
	return err
}

// replaceInFlag handles a flag with a path, or with a list of NAME=PATH.
func (s *standardInput) replaceInFlag(f *pflag.Flag) error {
	if f.Value.String() == input.StdinPath {
		if err := s.save(pathFlags[f.Name]); err != nil {
			return err
		}
		return f.Value.Set(s.path)
	}
	list, ok := f.Value.(pflag.SliceValue)
	if !ok {
		return nil
	}
	items := list.GetSlice()
	for i, item := range items {
		name, path, _ := strings.Cut(item, "=")
		if path != input.StdinPath {
			continue
		}
		if err := s.save(pathFlags[f.Name]); err != nil {
			return err
		}
		items[i] = name + "=" + s.path
	}
	return list.Replace(items)
}

// save copies standard input to s.path. A second call fails, as a second read does.
func (s *standardInput) save(limit int64) error {
	if s.file == nil {
		file, err := os.CreateTemp("", "varve-stdin-")
		if err != nil {
			return fmt.Errorf("copy of standard input: %w; set TMPDIR to a writable folder", err)
		}
		s.file = file
		s.path = file.Name()
		// Linux can open a deleted file again. Then no copy stays behind, even if the process is killed.
		if runtime.GOOS == "linux" && os.Remove(s.path) == nil {
			s.path = fmt.Sprintf("/proc/self/fd/%d", file.Fd())
		}
	}
	_, err := io.Copy(s.file, io.LimitReader(s, limit))
	return err
}

// nameIn replaces the path of the copy in a message.
func (s *standardInput) nameIn(message string) string {
	if s.file == nil {
		return message
	}
	return strings.ReplaceAll(message, s.path, "stdin")
}

// removeCopy removes the copy, if there is one.
func (s *standardInput) removeCopy() error {
	if s.file == nil {
		return nil
	}
	err := s.file.Close()
	if s.path == s.file.Name() {
		err = errors.Join(err, os.Remove(s.path))
	}
	return err
}
