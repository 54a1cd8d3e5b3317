package goapi

import (
	"fmt"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/source"
)

// Addition is what one package offers for the first time.
type Addition struct {
	// NewPackage says that programs can import the package, and that no release has it.
	NewPackage bool
	// Names are sorted, and written like those of findings.
	Names []string
}

// Added returns what programs can use today and with none of the releases, by the path of the package. That includes the
// fields and methods of internal types to which exported names lead. The arguments are results of [Declare].
func Added(releases []string, today string) (map[string]Addition, error) {
	paths, known := map[string]bool{}, map[string]string{}
	for _, release := range releases {
		was, err := parse(release)
		if err != nil {
			return nil, fmt.Errorf("declarations of a release: %w", err)
		}
		maps.Copy(paths, was.paths)
		maps.Copy(known, was.names())
	}
	is, err := parse(today)
	if err != nil {
		return nil, fmt.Errorf("declarations of today: %w", err)
	}
	is.addMoved(known)
	added, names := map[string]Addition{}, is.names()
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if path := names[name]; known[name] == "" {
			added[path] = Addition{NewPackage: !paths[path] && !source.IsInternal(path), Names: append(added[path].Names, name)}
		}
	}
	return added, nil
}

// names returns the path of the package for each name, field and method of the module that a program can write.
func (a api) names() map[string]string {
	all := map[string]string{}
	for _, id := range a.pkg.Scope().Names() {
		name := fromIdentifier.Replace(id)
		if strings.HasPrefix(name, foreign) {
			continue
		}
		path, _ := split(name)
		if token.IsExported(id) {
			all[name] = path
		}
		if o, ok := a.pkg.Scope().Lookup(id).(*types.TypeName); ok && !o.IsAlias() {
			for _, member := range members(o.Type()) {
				all[strings.Replace(name, "."+embeddedIn, ".", 1)+"."+member] = path
			}
		}
	}
	return all
}

// addMoved adds to known the fields and methods of types that have moved, and left an alias behind.
func (a api) addMoved(known map[string]string) {
	for _, id := range a.pkg.Scope().Names() {
		o, ok := a.pkg.Scope().Lookup(id).(*types.TypeName)
		if !ok || !o.IsAlias() {
			continue
		}
		if target, ok := types.Unalias(o.Type()).(*types.Named); ok {
			for name, path := range maps.Clone(known) {
				if member, ok := strings.CutPrefix(name, fromIdentifier.Replace(id)+"."); ok {
					known[fromIdentifier.Replace(target.Obj().Name())+"."+member] = path
				}
			}
		}
	}
}

// members returns the exported fields and methods that a type declares itself.
func members(t types.Type) (names []string) {
	add := func(o types.Object) {
		if o.Exported() {
			names = append(names, o.Name())
		}
	}
	if named, ok := t.(*types.Named); ok {
		for m := range named.Methods() {
			add(m)
		}
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		for f := range u.Fields() {
			if !f.Embedded() {
				add(f)
			}
		}
	case *types.Interface:
		for m := range u.ExplicitMethods() {
			add(m)
		}
	}
	return names
}
