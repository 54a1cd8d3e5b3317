package docs

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "write what the commands print into the documents")

var (
	fence  = regexp.MustCompile("^```(\\w*)$")
	stepRE = regexp.MustCompile(`^<!-- step: (\w+) -->$`)
	// nameRE matches the first line of a block that is a file.
	nameRE = regexp.MustCompile(`^(?:#|//) (\S+\.\w+)$`)
)

func path(name string) string { return filepath.Join("..", "..", "docs", name) }

// read returns the text of a document.
func read(t testing.TB, name string) string {
	t.Helper()
	doc, err := os.ReadFile(path(name))
	if err != nil {
		t.Fatal(err)
	}
	return string(doc)
}

// hold compares a document with the current output of its commands.
func hold(t *testing.T, name, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path(name), []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := gocmp.Diff(normal(read(t, name)), normal(got)); diff != "" {
		t.Errorf("run with -update and look at what changed (-document +now):\n%s", diff)
	}
}

// play executes a document: it calls the functions for its steps, writes its files, and runs its commands. It
// returns the document with the new output.
func (s *stage) play(doc string, steps map[string]func(*stage)) string {
	s.Helper()
	var out strings.Builder
	var inside string          // the language of the block
	var file, command []string // lines so far
	for line := range strings.Lines(doc) {
		text := strings.TrimSuffix(line, "\n")
		if m := stepRE.FindStringSubmatch(text); m != nil {
			step, ok := steps[m[1]]
			if !ok {
				s.Fatalf("unknown step %s", m[1])
			}
			step(s)
		}
		if m := fence.FindStringSubmatch(text); m != nil {
			if text == "```" && len(file) > 0 {
				s.write(file)
			}
			file = nil
			if inside != "" {
				inside = ""
			} else {
				inside = m[1]
			}
			out.WriteString(line)
			continue
		}
		switch inside {
		case "yaml", "go", "js":
			file = append(file, text)
		case "console":
			first, begins := strings.CutPrefix(text, "$ ")
			if !begins && len(command) == 0 {
				continue // output of an earlier run
			}
			out.WriteString(line)
			rest, more := strings.CutSuffix(first, `\`)
			if command = append(command, rest); more {
				continue
			}
			out.WriteString(s.run(strings.Join(command, "")))
			command = nil
			continue
		}
		out.WriteString(line)
	}
	return out.String()
}

// write writes the file in a block.
func (s *stage) write(lines []string) {
	s.Helper()
	m := nameRE.FindStringSubmatch(lines[0])
	if m == nil {
		s.Fatalf("a block begins with no name: %q", lines[0])
	}
	s.Must(os.WriteFile(filepath.Join(s.dir, m[1]), []byte(strings.Join(lines, "\n")+"\n"), 0o600))
}

// documentSocket is the path of the agent's socket in documents.
const documentSocket = "/run/varve/varve.sock"

// run runs a command of the document, and returns its output as a shell would show it.
func (s *stage) run(line string) string {
	s.Helper()
	line, code := strings.CutSuffix(line, "; echo $?")
	words := strings.Fields(line)
	if len(words) >= 3 && words[0] == "go" {
		line = s.compile(words[2]) + " " + strings.Join(words[3:], " ")
	}
	ctx, cancel := context.WithTimeout(s.Context(), limit)
	defer cancel()
	cmd := s.node.Command(ctx, "sh", "-c", strings.ReplaceAll(line, documentSocket, s.socket()))
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "NO_COLOR=1", "TZ=UTC", "PATH="+filepath.Dir(s.binary)+":"+os.Getenv("PATH"))
	if !strings.Contains(line, "--log ") {
		cmd.Env = append(cmd.Env, "VARVE_SOCKET="+s.socket())
	}
	cmd.Env = append(cmd.Env, s.env...)
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		s.Fatalf("%s: %v", line, err)
	}
	if code {
		out = fmt.Appendf(out, "%d\n", cmd.ProcessState.ExitCode())
	} else if cmd.ProcessState.ExitCode() > 1 && words[0] == "varve" {
		s.Errorf("%s: exit code %d\n%s", line, cmd.ProcessState.ExitCode(), out)
	}
	if len(out) > 0 && out[len(out)-1] != '\n' {
		out = append(out, '\n') // the next prompt begins on a new line
	}
	return string(out)
}

// compile builds a program in the document in an empty folder, following the document's instructions, and
// returns the command that starts it. In a workspace, the packages that were compiled for the binary are used
// again, and no source is downloaded.
func (s *stage) compile(name string) string {
	s.Helper()
	program := filepath.Join(filepath.Dir(s.binary), strings.TrimSuffix(filepath.Base(name), ".go"))
	repository, err := filepath.Abs(filepath.Join("..", ".."))
	s.Must(err)
	module := s.TempDir()
	file := filepath.Join(s.dir, name)
	if strings.HasPrefix(name, "./examples/") { // in a module of its own too, so that it cannot use internal packages
		file, name = filepath.Join(cmp.Or(s.release, repository), name, "main.go"), "main.go"
	}
	source, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(filepath.Join(module, name), source, 0o600)
	}
	s.Must(err)
	// A workspace reads the go.mod of every dependency. A build of varve has not downloaded all of them.
	if out, err := exec.Command("go", "mod", "graph").CombinedOutput(); err != nil {
		s.Fatalf("go mod graph: %v\n%s", err, out)
	}
	for _, args := range [][]string{
		{"mod", "init", "example"},
		{"work", "init", ".", repository},
		{"build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", program, name},
	} {
		cmd := exec.Command("go", args...)
		cmd.Dir = module
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOPROXY=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			s.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
	return program
}

// vary are patterns for output that differs in each run.
var vary = []struct {
	re *regexp.Regexp
	to string
}{
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)`), "TIME"},
	{regexp.MustCompile(`(since|from|to) \d\d:\d\d:\d\d(\.\d+)?`), "$1 TIME"},
	{regexp.MustCompile(`\(\d+ attempts?\)`), "(N attempts)"}, // TCP sends a dropped packet again
	{regexp.MustCompile(`\b1\d{18}\b`), "NANOSECONDS"},
	{regexp.MustCompile(`pid=\d+`), "pid=N"},
	{regexp.MustCompile(`(id=|credential/|certificate )[a-z2-7]{8}\b`), "${1}ID"},
	{regexp.MustCompile(`--token [a-z2-7]{72}`), "--token TOKEN"},
	{regexp.MustCompile(`(cluster \w+|node \w+ removed) at revision \d+`), "$1 at revision N"}, // nodes may append their facts in one or two events
	{regexp.MustCompile(`(up to|restored as at|that votes, at|by the event of) revision \d+`), "$1 revision N"},
	{regexp.MustCompile(`(?m)^(n\d +)\d+( +the same events)`), "${1}N$2"},
	{regexp.MustCompile(`(?m)^(n\d +\w+ +well +)[01]( +[\d.]+m?s ago)`), "${1}N$2"}, // a node may have reported before the last event
	{regexp.MustCompile(`(?m)^(set +policy/cnp/default/web +)\d+`), "${1}N"},
	{regexp.MustCompile(`\d+ bytes free`), "N bytes free"},
	{regexp.MustCompile(`(?m)^(Chain|State digest|Replay digest) +[0-9a-f]{64}`), "$1 HASH"},
	{regexp.MustCompile(`\b(\d+h)?(\d+m)?\d+(\.\d+)?(ms|µs|s)\b`), "DURATION"},
	{regexp.MustCompile(`x\d+(/DURATION)?`), "xN"},
	{regexp.MustCompile(`(seen|SEEN) (once|\d+ times)`), "seen N times"}, // TCP may send a packet again
	{regexp.MustCompile(`( \d+) +\d+ +TIME`), "$1 N TIME"},               // the same, in columns
	{regexp.MustCompile(`[ \t]+`), " "},
}

func normal(s string) string {
	for _, v := range vary {
		s = v.re.ReplaceAllString(s, v.to)
	}
	return s
}
