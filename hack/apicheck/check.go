package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/hack/apicheck/internal/goapi"
	"github.com/varve-net/varve/hack/apicheck/internal/manual"
)

const (
	// releasesDir has a folder with the baseline of each release.
	releasesDir = "hack/apicheck/releases"
	// exceptionsFile lists what exceptedRelease offered and later releases do not. No other release has exceptions:
	// each later change must pass this check.
	exceptionsFile  = "docs/reference/compatibility.md"
	exceptedRelease = "0b9c3835"
)

// errBroken is returned if the check has findings.
var errBroken = errors.New("programs that were written for a release would break")

// check compares the source in root with every baseline, and prints the findings.
func check(ctx context.Context, root string, out io.Writer) error {
	releases, err := os.ReadDir(filepath.Join(root, releasesDir))
	if err != nil || len(releases) == 0 {
		return errors.Join(fmt.Errorf("%s has no baseline; write one with `make add-release REV=...`", releasesDir), err)
	}
	document, err := os.ReadFile(filepath.Join(root, exceptionsFile))
	if err != nil {
		return err
	}
	reasons, err := os.ReadFile(filepath.Join(root, reasonsFile))
	if err != nil {
		return err
	}
	today, err := describe(ctx, root, false)
	if err != nil {
		return err
	}
	excepted := manual.Names(string(document), "Exceptions")
	used := map[string]bool{}
	count := 0
	var declarations []string // of the releases
	for _, release := range releases {
		for _, k := range kinds {
			path := filepath.Join(root, releasesDir, release.Name(), k.file)
			baseline, err := os.ReadFile(path)
			if err != nil {
				return fmt.Errorf("%w; write it with `make add-release REV=%s`", err, release.Name())
			}
			if k.file == goFile {
				declarations = append(declarations, string(baseline))
			}
			findings, err := k.compare(string(baseline), today[k.file])
			if err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
			for _, f := range findings {
				if release.Name() == exceptedRelease && slices.Contains(excepted, f.Name) {
					used[f.Name] = true
					continue
				}
				count++
				fmt.Fprintf(out, "release %s: `%s` %s\n\t%s\n", release.Name(), f.Name, f.Problem, k.remedy)
			}
		}
	}
	for _, name := range excepted {
		if !used[name] {
			count++
			fmt.Fprintf(out, "release %s: the exception `%s` matches nothing that is gone or changed\n\tremove it from %s\n",
				exceptedRelease, name, exceptionsFile)
		}
	}
	added, err := goapi.Added(declarations, today[goFile])
	if err != nil {
		return err
	}
	grown := checkGrowth(out, added, manual.Names(string(document), packagesHeading), string(reasons))
	if count > 0 {
		return errors.Join(fmt.Errorf("%w (findings: %d)", errBroken, count), grown)
	}
	fmt.Fprintf(out, "all that the releases offered is still there (releases: %d, exceptions: %d)\n", len(releases), len(used))
	return grown
}
