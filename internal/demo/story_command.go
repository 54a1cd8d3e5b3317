//go:build linux

package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

// start starts a command line of varve, whose words are separated by spaces. It runs on the host outside, so a context
// reaches the node over the uplink. Contexts are stored in the demo's directory, not among the user's.
func (t *story) start(ctx context.Context, line string, out io.Writer) (*exec.Cmd, error) {
	cmd := exec.CommandContext(ctx, t.self, strings.Fields(line)[1:]...)
	cmd.Dir = t.dir
	cmd.Env = append(withoutSettings(), "VARVE_SOCKET="+t.socket(), "XDG_CONFIG_HOME="+t.dir)
	cmd.Stdout, cmd.Stderr = out, out
	return cmd, t.actors["visitor"].ns.Do(cmd.Start)
}

// output runs a command line, and returns both of its output streams, also with an error.
func (t *story) output(ctx context.Context, line string) (string, error) {
	var out strings.Builder
	cmd, err := t.start(ctx, line, &out)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return out.String(), fmt.Errorf("%s: %w\n%s", line, err, &out)
	}
	return out.String(), nil
}

// answeredNo reports whether the error of a command is its exit code for "no".
func answeredNo(err error) bool {
	ended, ok := errors.AsType[*exec.ExitError](err)
	return ok && ended.ExitCode() == exit.No
}

// show is like output, and also prints the command line and its output.
func (t *story) show(ctx context.Context, line string) (string, error) {
	t.prompt(line)
	out, err := t.output(ctx, line)
	if err == nil {
		t.quote(out)
	}
	return out, err
}

func (t *story) prompt(line string) { t.out.printf("   %s\n", t.out.paint(cyan, "$ "+line)) }

// quoteWidth keeps a line of output, with its indent, within 110 columns.
const quoteWidth = 105

// quote prints the output of a command. It breaks a long line after a comma.
func (t *story) quote(output string) {
	for line := range strings.Lines(output) {
		line = strings.TrimSuffix(line, "\n")
		for len(line) > quoteWidth {
			end := strings.LastIndex(line[:quoteWidth], ", ") + 1
			if end == 0 {
				break
			}
			t.out.printf("     %s\n", line[:end])
			line = " " + line[end:]
		}
		t.out.printf("     %s\n", line)
	}
}

// excerpt keeps the lines that begin with one of the prefixes. "..." stands for each run of other lines.
func excerpt(output string, prefixes ...string) string {
	var kept strings.Builder
	skipping := false
	for line := range strings.Lines(output) {
		wanted := slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(line, p) })
		if wanted {
			kept.WriteString(line)
		} else if !skipping {
			kept.WriteString("...\n")
		}
		skipping = !wanted
	}
	return kept.String()
}

// extract returns what the only group of a regular expression matches in the output of a command.
func extract(output, expression string) (string, error) {
	match := regexp.MustCompile(expression).FindStringSubmatch(output)
	if match == nil {
		return "", fmt.Errorf("want `%s` in this output:\n%s", expression, output)
	}
	return match[1], nil
}
