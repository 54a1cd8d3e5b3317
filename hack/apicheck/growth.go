package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/varve-net/varve/hack/apicheck/internal/goapi"
)

const (
	// packagesHeading is the section of [exceptionsFile] whose table has the packages that are made for other programs.
	packagesHeading  = "Packages for programs"
	newPackageRemedy = "move it below an internal/; if it is made for other programs, add it to the table \"" + packagesHeading + "\" in " + exceptionsFile
	newNamesHeading  = "the next release would also promise these new names, outside the packages for programs"
)

// errGrown is returned if a new package is public, and not made for other programs.
var errGrown = errors.New("the next release would promise a new package")

// checkGrowth prints the packages and names that today's declarations have and those of no release, unless they are in
// the intended packages.
func checkGrowth(out io.Writer, releases []string, today string, intended []string) error {
	added, err := goapi.Added(releases, today)
	if err != nil {
		return err
	}
	var names []string
	for _, path := range slices.Sorted(maps.Keys(added)) {
		if slices.Contains(intended, path) {
			continue
		}
		names = append(names, added[path].Names...)
		if added[path].NewPackage {
			err = errGrown
			fmt.Fprintf(out, "`%s` is a new public package\n\t%s\n", path, newPackageRemedy)
		}
	}
	if len(names) > 0 {
		fmt.Fprintf(out, "%s (%d):\n", newNamesHeading, len(names))
	}
	for _, name := range names {
		fmt.Fprintf(out, "\t%s\n", name)
	}
	return err
}
