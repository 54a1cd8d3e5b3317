// Package archtest has the rules for which packages may import which others, with the reasons. Its test
// checks the whole repository (see ARCHITECTURE.md, "Three rules").
package archtest

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Module is the import path of the repository's root.
const Module = "github.com/varve-net/varve"

// A Purity forbids imports to a set of packages.
type Purity struct {
	Package string // path in the module, without subfolders
	Forbid  map[string]string
}

// noWorld are the packages that a pure package may not import directly, with the reasons.
var noWorld = map[string]string{
	"time":         "a clock read while events are applied makes replicas differ; time enters as int64 nanoseconds in events",
	"os":           "files and the environment differ between nodes; what a pure package needs is an argument",
	"net":          "sockets are an effect, and net.IP has two forms of one address; use net/netip",
	"math/rand":    "the same events must give the same state everywhere; ids are hashes or are allocated in order",
	"math/rand/v2": "the same events must give the same state everywhere; ids are hashes or are allocated in order",
	"crypto/rand":  "the same events must give the same state everywhere; ids enter before append",
	"syscall":      "a system call is an effect and belongs into dataplane, bpf or raftlog",
	"os/exec":      "a process is an effect",
	"log":          "a pure package says nothing; it returns what happened",
	"log/slog":     "a pure package says nothing; it returns what happened",
}

// Pure lists the packages that only compute results, without side effects. The rules do not apply to *.pb.go
// and *_test.go.
var Pure = []Purity{
	{"log", noWorld},
	{"log/eventpb", noWorld},
	{"policy", noWorld},
	{"fsm", noWorld},
	{"projections", noWorld},
	{"projections/ipsec", noWorld},
	{"cluster/clusterset", noWorld},
	{"verdict", noWorld},
	{"internal/l2/placement", noWorld},
	{"bpf/abi", noWorld},
	{"internal/x/iprange", noWorld},
	{"internal/x/phrase", noWorld},
	{"internal/x/openapi", noWorld},
	{"internal/x/selector", noWorld},
	{"fsm/vip", noWorld},
	{"api/findingpb", noWorld},
	{"verdict/finding", onlyFormatsTimes()},
	{"dataplane/mtu", noWorld},
	{"internal/bgp/plan", noWorld},
	{"internal/kit/fitness", noWorld},
}

// usedByPure are the packages of the module that pure ones may import, although [Pure] does not check them.
var usedByPure = []string{
	"fsm/index", "fsm/recorded", "fsm/rowvisits", "internal/kit/speakerlink", "internal/x/input",
}

// Imports has the imports of all packages in a module, by the package's folder; "" is the root. Tests and
// testdata are not included.
type Imports map[string][]Import

// Import is one import in one file.
type Import struct {
	File      string // relative to the root
	Path      string
	Generated bool // the file is *.pb.go
}

// Scan parses the imports of all Go files in a tree.
func Scan(root fs.FS) (Imports, error) {
	imports := Imports{}
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		base := path.Base(name)
		if d.IsDir() {
			ignoredByGo := strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") || base == "testdata"
			if name != "." && ignoredByGo {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(base, ".go") || strings.HasSuffix(base, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.ImportsOnly)
		if err != nil {
			return err
		}
		dir := path.Dir(name)
		if dir == "." {
			dir = ""
		}
		if _, ok := imports[dir]; !ok {
			imports[dir] = nil
		}
		for _, spec := range file.Imports {
			p, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return fmt.Errorf("%s: import %s: %w", name, spec.Path.Value, err)
			}
			imports[dir] = append(imports[dir], Import{File: name, Path: p, Generated: strings.HasSuffix(base, ".pb.go")})
		}
		return nil
	})
	return imports, err
}

// CheckPurity returns all imports that a pure package may not have, sorted, each with its place and the reason.
func (im Imports) CheckPurity(pure []Purity) (breaches []string) {
	for _, p := range pure {
		for _, i := range im[p.Package] {
			if reason, bad := p.Forbid[i.Path]; bad && !i.Generated {
				breaches = append(breaches, fmt.Sprintf("%s: imports %s: %s", i.File, i.Path, reason))
			}
			imported, inside := strings.CutPrefix(i.Path, Module+"/")
			isPure := slices.ContainsFunc(pure, func(other Purity) bool { return other.Package == imported })
			if inside && !isPure && !slices.Contains(usedByPure, imported) {
				breaches = append(breaches, fmt.Sprintf("%s: imports %s, which is not pure", i.File, imported))
			}
		}
	}
	slices.Sort(breaches)
	return breaches
}

// Packages lists the scanned packages, sorted.
func (im Imports) Packages() []string { return slices.Sorted(maps.Keys(im)) }

// onlyFormatsTimes is noWorld for a package that writes the times which it is given.
func onlyFormatsTimes() map[string]string {
	forbidden := maps.Clone(noWorld)
	delete(forbidden, "time")
	return forbidden
}
