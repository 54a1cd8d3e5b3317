// Package cliapi describes the command line of varve: commands, flags, settings, exit codes and output.
package cliapi

import (
	"context"
	_ "embed" // for the probe
	"encoding/json"
	"fmt"
	"go/ast"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/flow"
	"github.com/varve-net/varve/hack/apicheck/internal/source"
)

//go:embed probe.go.txt
var probe []byte

// probeSettings gives the probe two functions by the names that they have in older releases.
const probeSettings = `package cli

import %q

var isSetting, envName = settings.IsSetting, settings.EnvName
`

// Program is a varve that was built from the source of one version.
type Program struct {
	// dir is a temporary folder with the binary.
	dir string
	// commands has each command after its parent.
	commands []*command
	code     *flow.Code
	// allNames: see [Build].
	allNames bool
}

// command is what the probe prints about a command.
type command struct {
	Names      []string // the name, then the aliases
	Use, Short string
	Counts     []int // accepted numbers of arguments
	Flags      []flag
	Commands   []*command

	// paths has all ways to write the command, such as "varve endpoint list". The first has no alias.
	paths []string
	// code is the source of the command. Its Node is nil for a group, and for cobra's own commands.
	code flow.Root
}

type flag struct {
	Name, Shorthand, Type, Default string
	Alone                          string // the value if the command line gives none
	Inherited, Persistent          bool
	Required                       bool
	Variable                       string   // the environment variable, if the command reads settings
	Formats                        []string // the values of --output
}

// Build builds the module's varve in the empty folder dir, with a probe that prints its commands.
//
// A baseline should name each thing once. With allNames, facts are repeated for each alias of a command, and flags for
// each command that inherits them. So today's version may rename a command or move a flag to a parent.
func Build(ctx context.Context, m *source.Module, code *flow.Code, dir string, allNames bool) (*Program, error) {
	p := &Program{dir: dir, code: code, allNames: allNames}
	root, err := filepath.Abs(m.Dir)
	if err != nil {
		return nil, err
	}
	// The name of the file makes its init the last of the package.
	sources := map[string][]byte{"zz_probe.go": probe}
	if _, err := os.Stat(filepath.Join(root, settingsPackage)); err == nil {
		sources["probe_settings.go"] = fmt.Appendf(nil, probeSettings, m.Path+"/"+settingsPackage)
	}
	replace := map[string]string{}
	for name := range sources {
		replace[filepath.Join(root, "cmd/varve/cli", name)] = filepath.Join(dir, name)
	}
	sources["overlay.json"], err = json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return nil, err
	}
	for name, content := range sources {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			return nil, err
		}
	}
	args := []string{"-overlay", filepath.Join(dir, "overlay.json"), "-ldflags", "-s -w", "-o", p.binary(), "./cmd/varve"}
	build := exec.CommandContext(ctx, "go", slices.Concat([]string{"build"}, source.BuildFlags, args)...)
	build.Dir, build.Env = root, source.BuildEnv()
	if out, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("varve with hack/apicheck/internal/cliapi/probe.go.txt: %w; adapt that file to the package cli\n%s", err, out)
	}
	run := p.command(ctx, []string{"APICHECK_PROBE=1"})
	run.Stderr = os.Stderr
	out, err := run.Output()
	top := new(command)
	if err == nil {
		err = json.Unmarshal(out, top)
	}
	if err != nil {
		return nil, fmt.Errorf("commands of varve: %w", err)
	}
	p.add(top, []string{""}, literals(code))
	return p, nil
}

func (p *Program) binary() string { return filepath.Join(p.dir, "varve") }

// command prepares a run of the program. It has none of the user's variables, and its home is a temporary folder.
func (p *Program) command(ctx context.Context, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.binary(), args...)
	cmd.Dir, cmd.Env = p.dir, append(env, "HOME="+p.dir)
	return cmd
}

func (p *Program) add(c *command, prefixes []string, code map[[2]string]flow.Root) {
	var inner []string
	for _, prefix := range prefixes {
		for _, name := range c.Names {
			c.paths, inner = append(c.paths, prefix+name), append(inner, prefix+name+" ")
		}
	}
	c.code = code[[2]string{c.Use, c.Short}]
	p.commands = append(p.commands, c)
	for _, sub := range c.Commands {
		p.add(sub, inner, code)
	}
}

// names returns the paths under which the facts of a command are noted.
func (p *Program) names(c *command) []string {
	if p.allNames {
		return c.paths
	}
	return c.paths[:1]
}

// literals returns the code of each command by its Use and Short: its literal, or the function around the literal if
// that sets RunE later.
func literals(code *flow.Code) map[[2]string]flow.Root {
	found := map[[2]string]flow.Root{}
	search := code.Search(func(v flow.Value) bool { return isLiteral(v, "github.com/spf13/cobra", "Command") })
	for _, root := range code.Roots {
		search.From(root, func(v flow.Value) {
			fields, _ := v.Fields()
			var key [2]string
			for i, name := range []string{"Use", "Short"} {
				if field, ok := fields[name]; ok && len(field.Strings()) == 1 {
					key[i] = field.Strings()[0]
				}
			}
			if v.Expr.Pos() < root.Node.Pos() || v.Expr.End() > root.Node.End() {
				return
			}
			if fields["RunE"].Expr != nil {
				found[key] = flow.Root{Node: v.Expr, Package: root.Package}
			} else if mentionsRunE(root.Node) {
				found[key] = root
			}
		})
	}
	return found
}

func mentionsRunE(code ast.Node) bool {
	for n := range ast.Preorder(code) {
		if field, ok := n.(*ast.SelectorExpr); ok && field.Sel.Name == "RunE" {
			return true
		}
	}
	return false
}

// isLiteral reports whether v is a literal of a named type. path is the end of its package's import path.
func isLiteral(v flow.Value, path, name string) bool {
	if _, ok := v.Expr.(*ast.CompositeLit); !ok {
		return false
	}
	t, ok := v.Type().(*types.Named)
	return ok && t.Obj().Name() == name && strings.HasSuffix(t.Obj().Pkg().Path(), path)
}
