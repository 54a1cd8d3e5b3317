// Command releases builds the binary of each release, unless it is in the user's cache directory, and prints its
// path. Tests would build them too, but the time would count against their limit.
package main

import (
	"flag"
	"fmt"
	"os"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

func main() {
	last := flag.Bool("last", false, "build only the last release")
	flag.Parse()
	releases := version.Releases()
	if *last {
		releases = []string{version.LastRelease()}
	}
	for _, commit := range releases {
		binary, err := testbin.BuildRelease(commit)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println(commit, binary)
	}
}
