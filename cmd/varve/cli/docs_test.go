package cli

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

var (
	docsBlockRE = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	docsSpanRE  = regexp.MustCompile("`([^`]+)`")
	// docsCallRE matches a call of varve, up to a pipe, a comment, or the description in a second column.
	docsCallRE = regexp.MustCompile(`(?m)^(?:\$ |kubectl )?varve((?: [^\s|;#]+)+)`)
	docsFlagRE = regexp.MustCompile(`^--([a-z][a-z0-9-]*[a-z0-9])(=|$)`)
)

// flagsOfOthers are the flags of other programs that the manual names by themselves.
var flagsOfOthers = []string{"disable-kube-proxy", "flannel-backend", "network", "no-hooks", "reset-values", "reuse-values", "set", "skip-phases"}

// The manual names only commands and flags that exist.
func TestCommandsOfTheManual(t *testing.T) {
	t.Parallel()
	var pages []string
	for _, pattern := range []string{"README.md", "CHANGELOG.md", "SECURITY.md", "examples/README.md", "docs/*.md", "docs/*/*.md"} {
		some, err := filepath.Glob("../../../" + pattern)
		if err != nil || len(some) == 0 {
			t.Fatalf("no page %s: %v", pattern, err)
		}
		pages = append(pages, some...)
	}
	root := newApp(os.Stdin, io.Discard, io.Discard).root()
	for _, page := range pages {
		// Decisions also name alternatives, and the help of commands is prose.
		if strings.Contains(page, "/adr/") || filepath.Base(page) == "commands.md" {
			continue
		}
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, code := range codeOf(string(text)) {
			for _, call := range docsCallRE.FindAllStringSubmatch(code, -1) {
				checkCall(t, page, root, strings.Fields(call[1]))
			}
			first, _, _ := strings.Cut(code, " ")
			if flag := docsFlagRE.FindStringSubmatch(first); flag != nil && !slices.Contains(flagsOfOthers, flag[1]) && !hasFlag(root, flag[1]) {
				t.Errorf("%s: no command has the flag --%s", page, flag[1])
			}
		}
	}
}

// codeOf returns the blocks and the spans of code in a page.
func codeOf(page string) (code []string) {
	for _, block := range docsBlockRE.FindAllStringSubmatch(page, -1) {
		code = append(code, block[2])
	}
	for _, span := range docsSpanRE.FindAllStringSubmatch(docsBlockRE.ReplaceAllString(page, ""), -1) {
		code = append(code, strings.Join(strings.Fields(span[1]), " "))
	}
	return code
}

// hasFlag returns whether a command or one below it has a flag.
func hasFlag(cmd *cobra.Command, name string) bool {
	return name == "help" || cmd.Flag(name) != nil || slices.ContainsFunc(cmd.Commands(), func(sub *cobra.Command) bool { return hasFlag(sub, name) })
}

// checkCall reports an unknown command or flag in the arguments of varve.
func checkCall(t *testing.T, page string, root *cobra.Command, args []string) {
	t.Helper()
	cmd, rest, err := root.Find(args)
	takesArguments := strings.Contains(cmd.Use, " ")
	if err != nil || cmd.HasSubCommands() && !takesArguments && len(rest) > 0 && !strings.HasPrefix(rest[0], "-") && rest[0] != "..." {
		t.Errorf("%s: varve %s: no such command", page, strings.Join(args, " "))
		return
	}
	for _, arg := range rest {
		if flag := docsFlagRE.FindStringSubmatch(arg); flag != nil && !hasFlag(cmd, flag[1]) {
			t.Errorf("%s: %s has no flag --%s", page, cmd.CommandPath(), flag[1])
		}
	}
}
