package status

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/internal/x/socket"
)

// summaryLines is the most lines that the status of a healthy node has.
const summaryLines = 12

// showSummary prints the health, the head and the warnings. If the warnings take too many lines, it names only their checks.
func showSummary(out *output.Printer, s *varvev1.StatusResponse, head *output.Grid, verify bool) {
	if verify {
		head.Add("Maps", mapsText(out, s))
	}
	warnings := slices.DeleteFunc(slices.Clone(s.Checks), func(c *varvev1.Check) bool { return !warns(c) })
	var g *output.Grid
	for inFull := len(warnings); inFull >= 0; inFull-- {
		g = output.NewGrid()
		g.Add("Health", healthText(out, s.Checks))
		addWarnings(out, g, warnings[:inFull], warnings[inFull:])
		g.Rows = append(g.Rows, head.Rows...)
		if out.Height(g) <= summaryLines {
			break
		}
	}
	out.PrintGrid(g, "")
}

// warns tells whether a check passes, but has found something that an admin should know.
func warns(c *varvev1.Check) bool {
	return c.Ok && (strings.Contains(c.Message, socket.Warning) || strings.HasPrefix(c.Message, socket.NoAddress))
}

func addWarnings(out *output.Printer, g *output.Grid, inFull, byName []*varvev1.Check) {
	label := out.Colors.Warn.Sprint("Warning")
	for _, c := range inFull {
		g.Add(label, c.Name+": "+strings.ReplaceAll(c.Message, socket.Warning, ""))
	}
	if len(byName) > 0 {
		const named = 4
		names := slices.Collect(phrase.Names(slices.Values(byName), (*varvev1.Check).GetName))
		g.Add(label, "see -o wide for "+phrase.List(names, named))
	}
}

func healthText(out *output.Printer, checks []*varvev1.Check) string {
	const more = "; -o wide shows all details"
	failed := len(failures(checks))
	if failed > 0 {
		return out.Colors.Bad.Sprintf("%d of %s failed", failed, human.Plural(len(checks), "check")) + more
	}
	return out.Colors.Good.Sprintf("%s passed", human.Plural(len(checks), "check")) + more
}

// mapsText returns the result of --verify.
func mapsText(out *output.Printer, s *varvev1.StatusResponse) string {
	if mapsDiffer(s) {
		return out.Colors.Bad.Sprint("differ from the tables computed from the log")
	}
	return fmt.Sprintf("%s the tables computed from the log, digest %s", out.Colors.Good.Sprint("equal to"), human.ShortHash(s.KernelDigest))
}

func mapsDiffer(s *varvev1.StatusResponse) bool {
	return len(s.Differences) > 0 || !bytes.Equal(s.TablesDigest, s.KernelDigest)
}
