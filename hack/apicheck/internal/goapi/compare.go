package goapi

import (
	"fmt"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
)

// message matches what apidiff says: the object or a method's receiver, the member, and the change.
var message = regexp.MustCompile(`^\(?\*?([\pL\d_]+)(?:\[[^]]*\])?\)?(?:\.(\w+))?[^:]*: (.*)$`)

// Compare returns what programs that were written for a release can no longer use. Both arguments are results of
// [Declare]. Findings have names such as "log/history", "log/history.Config" and "log/history.Config.Dir".
func Compare(release, today string) ([]fact.Finding, error) {
	was, err := parse(release)
	if err != nil {
		return nil, fmt.Errorf("declarations of the release: %w", err)
	}
	is, err := parse(today)
	if err != nil {
		return nil, fmt.Errorf("declarations of today: %w", err)
	}
	var found []fact.Finding
	for _, change := range apidiff.Changes(was.pkg, is.pkg).Changes {
		if change.Compatible {
			continue
		}
		parts := message.FindStringSubmatch(change.Message)
		if parts == nil {
			return nil, fmt.Errorf("apidiff's message %q has an unknown form", fromIdentifier.Replace(change.Message))
		}
		object, member, problem := parts[1], parts[2], fromIdentifier.Replace(parts[3])
		name := fromIdentifier.Replace(object)
		// A type stops implementing an interface only if one of them changes, which is a finding of its own.
		if strings.HasPrefix(name, foreign) || strings.HasPrefix(problem, "no longer implements") {
			continue
		}
		isGone := is.pkg.Scope().Lookup(object) == nil && was.pkg.Scope().Lookup(object) != nil
		if member != "" && token.IsExported(object) && isGone {
			continue // the whole type is gone
		}
		if strings.HasPrefix(problem, "value changed") && is.varying[object] {
			continue
		}
		f := fact.Finding{Name: strings.TrimSuffix(name+"."+member, "."), Problem: problem}
		switch path, _ := split(name); {
		case problem == "removed" && member == "" && !is.paths[path]:
			f = fact.Gone(path, "a package")
		case problem == "removed" && is.isPromoted(object, member):
			f.Problem = "has moved into an embedded struct, so a literal can no longer set it"
		case problem == "removed":
			f = fact.Gone(f.Name, was.describe(object, member))
		case problem == "added":
			f.Problem = "is a new method of an interface, so programs that implement the interface no longer compile"
		case problem == "old is comparable, new is not":
			f.Problem = "could be compared with == and be the key of a map, and now cannot"
		}
		if !slices.Contains(found, f) {
			found = append(found, f)
		}
	}
	slices.SortStableFunc(found, func(a, b fact.Finding) int { return strings.Compare(a.Name, b.Name) })
	return found, nil
}

// isPromoted reports whether a type has a field only through a struct that it embeds.
func (a api) isPromoted(object, member string) bool {
	o := a.pkg.Scope().Lookup(object)
	if o == nil || member == "" {
		return false
	}
	field, index, _ := types.LookupFieldOrMethod(o.Type(), true, nil, member)
	return field != nil && len(index) > 1
}

// describe says what an object was, or its member if that is not empty.
func (a api) describe(object, member string) string {
	o := a.pkg.Scope().Lookup(object)
	if member != "" {
		o, _, _ = types.LookupFieldOrMethod(o.Type(), true, nil, member)
	}
	if isType(o) {
		return "a type"
	}
	return fromIdentifier.Replace(types.TypeString(o.Type(), types.RelativeTo(a.pkg)))
}
