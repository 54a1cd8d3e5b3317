package manifests

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/policy"
)

// Source is what one argument has.
type Source struct {
	options Options
	tree    *gitops.Tree
	roots   []string
	sides   map[string]*Side // by root
	// deployers has the paths that the objects of Flux and Argo CD deploy, by the folder of their root and their name.
	deployers map[string]map[string]string
	gaps      []gap
	unknown   map[string]bool // the variables without a value that matter
	notes     []string
	kept      [][2]string // root and name of the policies that stay in a cluster when they are removed
}

// gap is something that is not compared.
type gap struct {
	gitops.Part
	invalid  error // if it is a policy with a mistake
	noPolicy bool  // it is one object of another kind
}

// Read reads a file, a folder, "-", REVISION or REVISION:PATH. A name that exists on the disk is no revision.
func Read(ctx context.Context, name string, options Options) (*Source, error) {
	s := &Source{options: options, sides: map[string]*Side{}, unknown: map[string]bool{}, deployers: map[string]map[string]string{}}
	path := name
	if _, err := os.Lstat(name); name != input.StdinPath && errors.Is(err, os.ErrNotExist) {
		c, err := checkOut(ctx, name)
		if err != nil {
			return nil, err
		}
		defer c.remove()
		path, options.Checkout = c.path, &gitops.Checkout{Top: c.root, Revision: c.revision, Remotes: c.remotes}
		options.Checkout.Unreleased = unreleasedIn(ctx, c.revision)
		for _, module := range slices.Sorted(maps.Keys(c.submodules)) {
			problem := &input.Error{
				Source:  c.revision + ":" + module,
				Problem: "the submodule is not read",
				Remedy:  "compare its commits in its own folder",
			}
			s.gaps = append(s.gaps, gap{
				Part: gitops.Part{File: input.File{Err: problem}, Gap: gitops.Remote, Subject: module, Digest: c.submodules[module]},
			})
		}
	}
	options.Aside = true
	t, err := gitops.Find(ctx, []string{path}, options.Options)
	if err != nil {
		return nil, err
	}
	s.notes = t.Notes
	if len(t.Parts) == 0 {
		s.notes = append(s.notes, name+": has no manifests")
	}
	s.tree, s.options.found = t, t
	return s, nil
}

// Parse reads the objects of both sources. The error joins the problems of named files. In a folder, each problem is a gap.
func Parse(sources [2]*Source) error {
	var errs [2][]error
	var wg sync.WaitGroup
	for i, s := range sources {
		wg.Go(func() {
			for _, p := range s.tree.Parts {
				if p.Stray != "" && sources[1-i].tree.Deployed[p.Stray] { // it is switched on or off
					continue
				}
				if problems := s.add(p); p.Named {
					errs[i] = append(errs[i], problems[:min(len(problems), input.MaxProblems-len(errs[i]))]...)
				}
			}
		})
	}
	wg.Wait()
	sources[1].addHeldBack(sources[0])
	sources[1].keepHidden(sources[0])
	sources[1].keepUnrendered(sources[0])
	sources[0].keepUnrendered(sources[1])
	return errors.Join(slices.Concat(errs[:]...)...)
}

// keepHidden takes the objects that a new gap hides from the old side. They are undecided, not removed.
func (s *Source) keepHidden(old *Source) {
	before, hidden := old.keyed(), map[[2]string]bool{}
	for key, g := range s.keyed() {
		if _, same := before[key]; !same && (g.Gap == gitops.Broken || g.Gap == gitops.Encrypted) {
			for _, path := range g.Paths {
				hidden[[2]string{g.Root, path}] = true
			}
		}
	}
	s.take(old, func(p gitops.Part) bool { return hidden[[2]string{p.Root, p.Paths[0]}] })
}

// keepUnrendered takes the objects of the releases that Helm has rendered only for the other side. They are undecided,
// not added or removed.
func (s *Source) keepUnrendered(other *Source) {
	failed := map[string][]string{} // by root
	for _, g := range s.gaps {
		if g.Unrendered != "" {
			failed[g.Root] = append(failed[g.Root], g.Unrendered)
		}
	}
	s.take(other, func(p gitops.Part) bool {
		return slices.ContainsFunc(p.Releases, func(release string) bool { return slices.Contains(failed[p.Root], release) })
	})
}

// take adds the objects that s lacks from some parts of the other side.
func (s *Source) take(other *Source, wanted func(gitops.Part) bool) {
	for _, p := range other.tree.Parts {
		if p.Gap != gitops.None || !wanted(p) {
			continue
		}
		root, own := s.side(p), newSide(s.options)
		for o, err := range p.Objects() {
			if err == nil && !root.names[gitops.NameOf(o)] && !own.addWithVariables(p, o, s.unknown) {
				_ = own.add(p.Name, o) // the other side has reported it
			}
		}
		root.addPart(p, own)
	}
}

func (s *Source) side(p gitops.Part) *Side {
	if s.sides[p.Root] == nil {
		s.sides[p.Root], s.roots = newSide(s.options), append(s.roots, p.Root)
		s.sides[p.Root].stray = p.Stray != ""
	}
	target := &s.sides[p.Root].target
	target.Cluster = p.Target.Cluster
	target.Deployed = target.Deployed || p.Target.Deployed
	return s.sides[p.Root]
}

// add returns the problems of a part. Each is also a gap.
func (s *Source) add(p gitops.Part) (problems []error) {
	if p.Gap != gitops.None {
		s.gaps = append(s.gaps, gap{Part: p})
		if p.Gap < gitops.Aside {
			s.side(p) // it may be all that a cluster has
		}
		if p.Gap == gitops.Broken {
			return []error{p.Err}
		}
		return nil
	}
	root, side := s.side(p), newSide(s.options)
	defer root.addPart(p, side)
	for o, err := range p.Objects() {
		g := gap{Part: gitops.Part{
			Gap:     gitops.Broken,
			Root:    p.Root,
			Stray:   p.Stray,
			Paths:   p.Paths,
			Subject: p.Name[strings.LastIndexAny(p.Name, "/:")+1:],
		}}
		switch {
		case err != nil:
			g.Digest = string(p.Text)
		default:
			if !side.addWithVariables(p, o, s.unknown) {
				err = side.add(p.Name, o)
			}
			if err == nil {
				s.noteDeployer(p, o)
				root.names[gitops.NameOf(o)] = true
				if (p.Kept || input.IsProtected(o)) && o.Class == input.Policy {
					s.kept = append(s.kept, [2]string{p.Root, gitops.NameOf(o)})
				}
				continue
			}
			g.Target.Namespace = o.Namespace
			g.noPolicy = o.Class != input.Policy
			g.Digest = gitops.Canonical(o.Node, false)
			if o.Class == input.Policy || hasAssertions(o) {
				g.invalid = err
			}
		}
		g.Err = &input.Error{Problem: err.Error()}
		if all := policy.FieldErrors(err); len(all) > 1 {
			g.Err.Problem = all[0].Error()
		}
		s.gaps, problems = append(s.gaps, g), append(problems, err)
	}
	return problems
}

// NewlyInvalid returns the mistakes in the policies and assertions that only the new side has.
func NewlyInvalid(sources [2]*Source) error {
	var errs []error
	for _, g := range sources[1].gaps {
		if g.invalid != nil && len(errs) < input.MaxProblems &&
			!slices.ContainsFunc(sources[0].gaps, func(old gap) bool { return old.Digest == g.Digest }) {
			errs = append(errs, g.invalid)
		}
	}
	return errors.Join(errs...)
}
