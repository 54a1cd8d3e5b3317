package output

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"mvdan.cc/sh/v3/shell"
	"pgregory.net/rapid"
)

var testCommands = Commands{Names: []string{"agent", "audit", "log", "policy", "status"}, Fixed: []string{"agent"}}

func folded(line string, width int) string {
	f := folder{commands: testCommands, width: width, indent: hangOf(line, width)}
	return f.fold(line)
}

func TestFoldedLines(t *testing.T) {
	for line, want := range map[string]string{
		"  ./varve --log incident.varve status":        "  ./varve \\\n    --log incident.varve \\\n    status",
		"Undo: varve log revert 5    (opens 3 others)": "Undo:\n  varve log revert 5\n  (opens 3 others)",
		"short": "short",
		"            an-indent-gives-way-to-a-word":             " an-indent-gives-way-to-a-word",
		"varve is a program whose sentences are no commands":    "varve is a program whose\n  sentences are no commands",
		"Node   the text stays below its own column":            "Node   the text stays below\n       its own column",
		"\x1b[31mcolours\x1b[0m have no width at all, so":       "\x1b[31mcolours\x1b[0m have no width at all,\n  so",
		"日本語日本語 日本語日本語 日本語":                                     "日本語日本語 日本語日本語\n  日本語",
		"it failed, so see `varve status --verify` now":         "it failed, so see\n  `varve status --verify` now",
		"see `varve audit why --from web --to db` now":          "see\n  `varve audit why \\\n    --from web --to db` now",
		"Undo: varve log revert 5 --only policy/a":              "Undo:\n  varve log revert 5 \\\n    --only policy/a",
		"  varve status --verify  # compare all the maps again": "  varve status --verify\n  # compare all the maps again",
		"app=web,tier=frontend,team=sales,zone=a":               "app=web,tier=frontend,\n  team=sales,zone=a",
		"open http://127.0.0.1:4750/#token=0123456789abcdef":    "open\n  http://127.0.0.1:4750/#token=0123456789abcdef",
		"Do you really want to do all this? [y/N] ":             "Do you really want to do all\n  this? [y/N] ",
	} {
		if got := folded(line, 30); got != want {
			t.Errorf("%q:\n%s\nwant\n%s", line, got, want)
		}
	}
}

func TestFoldedProseFitsAndLosesNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		line := rapid.StringMatching(`( {0,9}[x-z日,/=]{1,70}){1,12}`).Draw(t, "line")
		width := rapid.IntRange(minWidth, 100).Draw(t, "width")
		got := folded(line, width)
		wantWidth(t, got, width)
		if strings.Join(strings.Fields(got), "") != strings.Join(strings.Fields(line), "") {
			t.Fatalf("the text has changed:\n%s", got)
		}
	})
}

func TestFoldedCommandsHaveTheSameWords(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		argument := rapid.StringMatching(`--[a-z]{1,9}|[a-z/=]{1,90}|'[a-z "#]{0,12}'|"[a-z ']{0,12}"`)
		line := "  varve log " + strings.Join(rapid.SliceOfN(argument, 1, 12).Draw(t, "arguments"), " ")
		width := rapid.IntRange(minWidth, 100).Draw(t, "width")
		got := folded(line, width)
		wantWidth(t, got, width)
		want, _ := shell.Fields(line, nil) // the pattern gives only valid lines
		words, err := shell.Fields(got, nil)
		if err != nil || !slices.Equal(words, want) || strings.Count(got, "\n") != strings.Count(got, "\\\n") {
			t.Fatalf("a shell reads %q, %v in:\n%s", words, err, got)
		}
	})
}

func wantWidth(t interface{ Fatalf(string, ...any) }, text string, width int) {
	for line := range strings.SplitSeq(text, "\n") {
		if columns(line) > width {
			t.Fatalf("a line has more than %d columns:\n%s", width, text)
		}
	}
}

func TestRenamedCommands(t *testing.T) {
	const hereDocument = " policy apply - <<'EOF'\nnote: varve status\nEOF\n"
	for text, want := range map[string]string{
		"see `varve status`":                         "see `kubectl varve status`",
		"Undo: varve log revert 5 && varve status":   "Undo: kubectl varve log revert 5 && kubectl varve status",
		"  cat a | varve policy apply -":             "  cat a | kubectl varve policy apply -",
		"varve" + hereDocument + "varve status":      "kubectl varve" + hereDocument + "kubectl varve status",
		"see `kubectl varve status`":                 "",
		"varve agent --join 192.0.2.1":               "",
		"varve: varve is running":                    "",
		"ssh n1 varve status":                        "",
		`the note "varve status is slow"`:            "",
		"apiVersion: v1\ndescription: varve status":  "",
		"\x00 a compressed file with `varve status`": "",
	} {
		var got bytes.Buffer
		out := New(&got, &got)
		out.Commands = testCommands
		out.Commands.Program = "kubectl varve"
		fmt.Fprint(out.Stdout, text)
		if want == "" {
			want = text
		}
		if got.String() != want {
			t.Errorf("%q becomes %q, want %q", text, &got, want)
		}
	}
}

func TestTablesOfAnyShapeFit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g, n := NewGrid(), 2
		if rapid.Bool().Draw(t, "header") {
			n = rapid.IntRange(1, 9).Draw(t, "columns")
			g = NewGrid(slices.Repeat([]string{"HEAD"}, n)...)
		}
		g.Add(rapid.SliceOfN(rapid.StringMatching(`([a-z]{1,40} ){0,5}z`), n, n).Draw(t, "cells")...)
		width := rapid.IntRange(50, 120).Draw(t, "width")
		wantWidth(t, g.text(width, testCommands), width)
	})
}

func TestAColourEndsWithItsLineOfACell(t *testing.T) {
	const want = "\x1b[31mone\x1b[0m\n\x1b[31mtwo\x1b[0m"
	if got := testCommands.wrapCell("\x1b[31mone two\x1b[0m", 5); got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
