// Package source loads the Go code of one version of the module, with its types.
package source

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

// Module is the part of a module that users get: the public packages, the programs below cmd/, and the
// packages of the module that these import.
type Module struct {
	// Dir is the folder with go.mod.
	Dir string
	// Path is the import path of the module.
	Path string
	// Packages are sorted by their paths.
	Packages []*packages.Package
}

// BuildFlags are the flags of `make build` that decide whether the build cache has a package.
var BuildFlags = []string{"-trimpath", "-buildvcs=false"}

// BuildEnv returns the environment for the go command.
func BuildEnv() []string { return append(os.Environ(), "CGO_ENABLED=0", "GOWORK=off") }

// Load loads the module in dir. It fails if the code does not compile.
func Load(ctx context.Context, dir string) (*Module, error) {
	config := &packages.Config{
		Context: ctx, Dir: dir, Env: BuildEnv(), BuildFlags: BuildFlags,
		Mode: packages.NeedName | packages.NeedFiles | packages.NeedImports | packages.NeedModule,
	}
	all, err := packages.Load(config, "./...")
	if err != nil {
		return nil, fmt.Errorf("packages in %s: %w", dir, err)
	}
	if len(all) == 0 || all[0].Module == nil {
		return nil, fmt.Errorf("%s has no Go module; run this in the root of the repository", dir)
	}
	m := &Module{Dir: dir, Path: all[0].Module.Path}
	config.Mode |= packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesInfo
	m.Packages, err = packages.Load(config, m.delivered(all)...)
	if err != nil {
		return nil, fmt.Errorf("packages in %s: %w", dir, err)
	}
	slices.SortFunc(m.Packages, func(a, b *packages.Package) int { return strings.Compare(a.PkgPath, b.PkgPath) })
	var errs []error
	for _, p := range m.Packages {
		for _, e := range p.Errors {
			errs = append(errs, e)
		}
	}
	return m, errors.Join(errs...)
}

// delivered returns the paths of the packages that users get. Tools and most test kits are not among them, so
// they need not be compiled.
func (m *Module) delivered(all []*packages.Package) (paths []string) {
	own := map[string]*packages.Package{}
	for _, p := range all {
		own[p.PkgPath] = p
	}
	var add func(path string)
	add = func(path string) {
		if own[path] == nil || slices.Contains(paths, path) {
			return
		}
		paths = append(paths, path)
		for imported := range own[path].Imports {
			add(imported)
		}
	}
	for _, p := range all {
		if len(p.GoFiles) > 0 && (m.IsPublic(p) || strings.HasPrefix(p.PkgPath, m.Path+"/cmd/")) {
			add(p.PkgPath)
		}
	}
	return paths
}

// Relative returns an import path relative to the module, and whether it is in the module.
func (m *Module) Relative(path string) (string, bool) {
	return strings.CutPrefix(path, m.Path+"/")
}

// IsPublic reports whether other modules can import a package.
func (m *Module) IsPublic(p *packages.Package) bool {
	return p.Name != "main" && !IsInternal(p.PkgPath)
}

// IsInternal reports whether an import path has an element "internal".
func IsInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }

// Product returns the packages without the test kits, which are those that import "testing".
func (m *Module) Product() []*packages.Package {
	return slices.DeleteFunc(slices.Clone(m.Packages), func(p *packages.Package) bool { return p.Imports["testing"] != nil })
}
