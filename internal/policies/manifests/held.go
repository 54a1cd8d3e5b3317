package manifests

import (
	"context"
	"strings"

	"github.com/varve-net/varve/internal/gitops"
)

// addHeldBack adds the gaps for changes that Flux or Argo CD deploy at another time.
func (s *Source) addHeldBack(old *Source) {
	for _, p := range gitops.HeldBack(old.tree, s.tree) {
		s.gaps = append(s.gaps, gap{Part: p})
	}
}

// unreleasedIn returns [gitops.Checkout.Unreleased] for a revision. If git fails, the chart may have changed.
func unreleasedIn(ctx context.Context, revision string) func(string, []string) bool {
	const fromTop = ":(top,literal)"
	return func(chartFile string, paths []string) bool {
		const ownVersion = `^(version|[[:space:]]*"version"|[{].*version)` // not that of a dependency
		out, err := git(ctx, nil, "log", "-1", "--first-parent", "-m", "--no-patch", "--format=%H", "-G"+ownVersion,
			"--end-of-options", revision, "--", fromTop+chartFile)
		released := strings.TrimSpace(string(out))
		if err != nil || released == "" {
			return true
		}
		args := []string{"diff-tree", "-r", "--quiet", "--end-of-options", released, revision, "--", ":(top,exclude)*.md"}
		for _, path := range paths {
			args = append(args, fromTop+strings.TrimSuffix(path, "."))
		}
		_, err = git(ctx, nil, args...) // a difference is an error too
		return err != nil
	}
}
