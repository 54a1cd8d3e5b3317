package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/internal/testkit/testbin"
)

// add writes the baseline of a revision of the git repository in root. Its folder has the name of the commit.
func add(ctx context.Context, root, revision string, out io.Writer) error {
	commit, err := execute(ctx, root, "git", "rev-parse", "--verify", "--short=8", "--end-of-options", revision+"^{commit}")
	if err != nil {
		return fmt.Errorf("revision %q: %w; name a commit or tag of this repository", revision, err)
	}
	tree, err := os.MkdirTemp("", "apicheck")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tree) }()
	if err := testbin.ExtractCommit(root, commit, tree); err != nil {
		return fmt.Errorf("revision %s: %w", commit, err)
	}
	texts, err := describe(ctx, tree, true)
	if err != nil {
		return fmt.Errorf("revision %s: %w", commit, err)
	}
	dir := filepath.Join(root, releasesDir, commit)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for file, text := range texts {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "wrote %s; commit it\n", dir)
	return nil
}

// execute runs a program in dir, and returns its output.
func execute(ctx context.Context, dir, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSpace(string(out)), nil
}
