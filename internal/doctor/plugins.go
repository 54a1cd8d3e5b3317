//go:build linux

package doctor

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/internal/x/cniconf"
)

// hasPlugin reports whether a configuration, or its list, has a plugin of a type.
func hasPlugin(c cniconf.Config, name string) bool {
	return c.Type == name || slices.ContainsFunc(c.Plugins, func(p cniconf.Config) bool { return p.Type == name })
}

// missingFlannel reports that varve waits for flannel's configuration, while runtimes use another one.
func (c CNI) missingFlannel(others []cniconf.Config) []Finding {
	if !c.Flannel || !slices.ContainsFunc(others, func(o cniconf.Config) bool { return !o.IsMultus() }) ||
		slices.ContainsFunc(others, func(o cniconf.Config) bool { return hasPlugin(o, "flannel") }) {
		return nil
	}
	return []Finding{{
		Severity: Fault, unnoticed: true,
		Problem: fmt.Sprintf("%s has configurations of other networks, but none of them has flannel", c.ConfDir),
		Breaks:  "new containers may start without policy",
		Remedy:  "install flannel, or set cni-chaining-mode to generic-veth",
	}}
}
