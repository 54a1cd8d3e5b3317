package cli

import (
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"mvdan.cc/sh/v3/expand"
	"mvdan.cc/sh/v3/syntax"

	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
)

// snippet is shell code in the help or in the manual.
type snippet struct {
	place, code string
	// inProse says that the code is part of a sentence, where it may lack arguments and required flags.
	inProse bool
}

var (
	blockRE = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	spanRE  = regexp.MustCompile("`([^`]+)`")
	// helpSpanRE also matches the quotes that help uses for commands.
	helpSpanRE = regexp.MustCompile("[`'\"](varve\\s[^`'\"]+)[`'\"]")
	varveRE    = regexp.MustCompile(`(^|[\s/(])varve\s`)
)

func snippetsOfHelp() (all []snippet) {
	everyCommand(newApp(nil, io.Discard, io.Discard).root(), func(cmd *cobra.Command) {
		place := "help of " + cmd.CommandPath()
		all = append(all, snippet{place: place, code: cmd.Example})
		prose := cmd.Long
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { prose += "\n" + f.Usage })
		all = append(all, spansOf(place, prose, helpSpanRE)...)
	})
	return all
}

func snippetsOfManual(t *testing.T) (all []snippet) {
	for _, pattern := range []string{"README.md", "CHANGELOG.md", "SECURITY.md", "examples/README.md", "docs/*.md", "docs/*/*.md"} {
		pages, err := filepath.Glob("../../../" + pattern)
		if err != nil || len(pages) == 0 {
			t.Fatalf("no page %s: %v", pattern, err)
		}
		for _, page := range pages {
			// Decisions also name alternatives. The other two pages repeat the help.
			if strings.Contains(page, "/adr/") || slices.Contains([]string{"commands.md", "agent-flags.md"}, filepath.Base(page)) {
				continue
			}
			text, err := os.ReadFile(page)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, snippetsOfPage(strings.TrimLeft(page, "./"), string(text))...)
		}
	}
	return all
}

func snippetsOfPage(place, page string) (all []snippet) {
	for _, block := range blockRE.FindAllStringSubmatch(page, -1) {
		for _, code := range commandsOfBlock(block[1], block[2]) {
			all = append(all, snippet{place: place, code: code})
		}
	}
	return append(all, spansOf(place, blockRE.ReplaceAllString(page, ""), spanRE)...)
}

func spansOf(place, prose string, span *regexp.Regexp) (all []snippet) {
	for _, match := range span.FindAllStringSubmatch(prose, -1) {
		code := strings.ReplaceAll(strings.Join(strings.Fields(match[1]), " "), `\|`, "|")
		if varveRE.MatchString(code) || strings.HasPrefix(code, "--") {
			all = append(all, snippet{place: place, code: code, inProse: true})
		}
	}
	return all
}

var firstKeyRE = regexp.MustCompile(`(?m)^ *([\w-]+):`)

// commandsOfBlock returns the shell code in a block. A configuration of the agent becomes a call of the agent.
func commandsOfBlock(language, block string) (commands []string) {
	key := firstKeyRE.FindStringSubmatch(block)
	beginsWithFlag := key != nil && strings.Contains(key[1], "-")
	if language == "yaml" && beginsWithFlag && agentflags.Set("").Lookup(key[1]) != nil {
		return []string{"varve agent --config - <<'END'\n" + block + "END"}
	}
	if !slices.Contains([]string{"", "sh", "bash", "shell", "console", "text"}, language) || !varveRE.MatchString(block) {
		return nil
	}
	if language != "console" && language != "text" && !strings.HasPrefix(strings.TrimSpace(block), "$ ") {
		return []string{block}
	}
	continues := false
	for line := range strings.Lines(block) {
		command, prompted := strings.CutPrefix(strings.TrimLeft(line, " "), "$ ")
		switch {
		case continues:
			commands[len(commands)-1] += command
		case prompted || strings.HasPrefix(command, "varve "): // output may also suggest a command
			commands = append(commands, command)
		default:
			continue
		}
		_, err := syntax.NewParser().Parse(strings.NewReader(commands[len(commands)-1]), "")
		continues = syntax.IsIncomplete(err) || strings.HasSuffix(line, "\\\n")
	}
	return commands
}

// call is one run of varve. If prose names only flags, Args has no command.
type call struct {
	Args  []string
	Stdin string
}

// callsIn splits shell code as a shell does, and runs nothing. Each variable and $(...) becomes 1.
// A variable such as VARVE_MTU before the command becomes its flag.
func callsIn(code string) (calls []call, err error) {
	file, err := syntax.NewParser().Parse(strings.NewReader(code), "")
	if err != nil {
		return nil, err
	}
	config := &expand.Config{
		Env: expand.FuncEnviron(func(name string) string {
			if name == "IFS" {
				return " "
			}
			return "1"
		}),
		CmdSubst: func(w io.Writer, _ *syntax.CmdSubst) error {
			_, err := io.WriteString(w, "1")
			return err
		},
		ProcSubst: func(*syntax.ProcSubst) (string, error) { return "pipe", nil },
	}
	for _, statement := range statementsOf(file) {
		command, ok := statement.Cmd.(*syntax.CallExpr)
		if !ok || strings.HasSuffix(code[:command.End().Offset()], `"$@"`) { // a wrapper has no command of its own
			continue
		}
		words, err := expand.Fields(config, command.Args...)
		if err != nil {
			return nil, err
		}
		c := call{Args: argumentsOfVarve(words)}
		if len(c.Args) == 0 {
			continue
		}
		for _, assign := range command.Assigns {
			name, ok := strings.CutPrefix(assign.Name.Value, "VARVE_")
			if ok && name != "CREDENTIAL" && name != "NAMESPACE" { // these two have no flag
				value, _ := expand.Literal(config, assign.Value)
				c.Args = append(c.Args, "--"+strings.ToLower(strings.ReplaceAll(name, "_", "-"))+"="+value)
			}
		}
		for _, redirect := range statement.Redirs {
			if redirect.Hdoc != nil {
				c.Stdin, _ = expand.Document(config, redirect.Hdoc)
			}
		}
		calls = append(calls, c)
	}
	return calls, nil
}

// statementsOf also returns the statements in pipes, loops and $(...).
func statementsOf(file *syntax.File) (all []*syntax.Stmt) {
	syntax.Walk(file, func(node syntax.Node) bool {
		if statement, ok := node.(*syntax.Stmt); ok {
			all = append(all, statement)
		}
		return true
	})
	return all
}

// launcherRE matches the words before varve in a command that runs it.
var launcherRE = regexp.MustCompile(`^(|kubectl|kubectl .* --|(sudo|ssh|env|unshare|systemd-run|go run|ip netns exec)( .*)?)$`)

// argumentsOfVarve returns nil for a command that does not run varve.
func argumentsOfVarve(words []string) []string {
	if len(words) > 0 && strings.HasPrefix(words[0], "--") {
		return words
	}
	for i, word := range words {
		if path.Base(word) == "varve" && launcherRE.MatchString(strings.Join(words[:i], " ")) && !slices.Contains(words[:i], "install") {
			if i > 0 && words[i-1] == "kubectl" {
				if p, root := newPlugin(nil, io.Discard, io.Discard); p.line.Parse(root, words[i+1:]) == nil {
					return p.line.Args("default")
				}
			}
			return words[i+1:]
		}
	}
	return nil
}

func TestExamplesAreFound(t *testing.T) {
	t.Parallel()
	page := strings.ReplaceAll(`
~~~console
$ sudo ./varve a \
    'b c' | varve d >out # varve no
it's output of varve no
~~~
~~~
helm install varve no && kubectl varve e "$(varve f)"
kubectl -n varve exec ds/varve -- /varve g
VARVE_LOG_LEVEL=debug varve h
~~~
~~~yaml
state-dir: /x
~~~
Use ~--at 03:00~, or ~varve
i~.`, "~", "`")
	var got []string
	for _, s := range snippetsOfPage("", page) {
		calls, err := callsIn(s.code)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range calls {
			got = append(got, strings.Join(c.Args, ",")+c.Stdin)
		}
	}
	want := []string{"a,b c", "d", "e,1", "f", "g", "h,--log-level=debug", "agent,--config,-state-dir: /x\n", "--at,03:00", "i"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
