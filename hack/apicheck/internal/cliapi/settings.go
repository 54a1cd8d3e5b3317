package cliapi

import (
	"strings"

	"github.com/varve-net/varve/hack/apicheck/internal/fact"
	"github.com/varve-net/varve/hack/apicheck/internal/flow"
)

// settingsPackage reads the settings of commands. In older releases the package cli does that.
const settingsPackage = "cmd/varve/internal/settings"

// Settings returns the keys of the configuration file, such as "setting agent mtu", and the environment
// variables, such as "variable agent VARVE_MTU" and "variable NO_COLOR".
func (p *Program) Settings() (fact.Set, error) {
	facts := fact.Set{}
	// A command has a setting for each of its flags if it calls settings.Load(cmd.Flags()), or loadConfig in older releases.
	loads := p.code.Search(func(v flow.Value) bool {
		f := v.Callee()
		isLoad := f != nil && (f.Name() == "loadConfig" || strings.HasSuffix(f.FullName(), "/"+settingsPackage+".Load"))
		if !isLoad || len(v.Args()) == 0 {
			return false
		}
		name, _ := v.Args()[0].Calls("github.com/spf13/cobra")
		return name == "Flags"
	})
	for _, c := range p.commands {
		if c.code.Node == nil {
			continue
		}
		loads.From(c.code, func(flow.Value) {
			for _, path := range p.names(c) {
				_, name, _ := strings.Cut(path, " ")
				for _, f := range c.Flags {
					if f.Variable != "" {
						facts["setting "+name+" "+f.Name] = ""
						facts["variable "+name+" "+f.Variable] = ""
					}
				}
			}
		})
	}
	reads := p.code.Search(func(v flow.Value) bool {
		name, _ := v.Calls("os")
		return name == "Getenv" || name == "LookupEnv"
	})
	return facts, reads.All("the name of the variable", func(v flow.Value) bool {
		names := v.Args()[0].Strings()
		for _, name := range names {
			facts["variable "+name] = ""
		}
		return names != nil
	})
}
