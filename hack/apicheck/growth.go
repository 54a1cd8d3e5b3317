package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/goapi"
)

const (
	// packagesHeading is the section of [exceptionsFile] whose table has the packages that are made for other programs.
	packagesHeading  = "Packages for programs"
	newPackageRemedy = "move it below an internal/; if it is made for other programs, add it to the table \"" +
		packagesHeading + "\" in " + exceptionsFile
	// reasonsFile has a line "NAME REASON" for each new exported name outside those packages.
	reasonsFile = "hack/apicheck/new-names.txt"
)

// errGrown is returned for a new package or name that is public without a reason, and for a wrong line of [reasonsFile].
var errGrown = errors.New("each new public name needs a reason, since the next release would promise it")

// checkGrowth prints each addition that is neither in the intended packages nor in reasons, the text of [reasonsFile].
// It also prints the wrong lines of that file.
func checkGrowth(out io.Writer, added map[string]goapi.Addition, intended []string, reasons string) error {
	var err error
	report := func(name, problem, remedy string) {
		fmt.Fprintf(out, "`%s` %s\n\t%s\n", name, problem, remedy)
		err = errGrown
	}
	unlisted := map[string]bool{}
	for _, path := range slices.Sorted(maps.Keys(added)) {
		if slices.Contains(intended, path) {
			continue
		}
		if added[path].NewPackage {
			report(path, "is a new public package", newPackageRemedy)
		}
		for _, name := range added[path].Names {
			unlisted[name] = true
		}
	}
	for line := range strings.Lines(reasons) {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		name := words[0]
		if !unlisted[name] {
			report(name, "is a stale entry", "remove it from "+reasonsFile+": it is gone, released, made for programs, or listed twice")
		} else if len(words) == 1 {
			report(name, "has no reason", "write it behind the name in "+reasonsFile)
		}
		delete(unlisted, name)
	}
	for _, name := range slices.Sorted(maps.Keys(unlisted)) {
		report(name, "is a new exported name", "unexport it, move it below an internal/, or give the reason in "+reasonsFile)
	}
	return err
}
