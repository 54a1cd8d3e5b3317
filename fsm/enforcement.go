package fsm

import (
	"cmp"
	"fmt"
)

// Enforcement says which endpoints of a node are isolated: they have only the connections that a rule allows.
type Enforcement string

// The enforcement modes.
const (
	// EnforceDefault isolates an endpoint in the directions for which a policy asks.
	EnforceDefault Enforcement = ""
	// EnforceAlways isolates every endpoint in both directions, but not the node itself.
	EnforceAlways Enforcement = "always"
	// EnforceNever makes the node ignore all policies.
	EnforceNever Enforcement = "never"
)

// Setting returns the mode as the agent's setting, such as "enable-policy=always".
func (e Enforcement) Setting() string { return "enable-policy=" + cmp.Or(string(e), "default") }

func (e Enforcement) check() error {
	if e != EnforceDefault && e != EnforceAlways && e != EnforceNever {
		return fmt.Errorf("enable_policy: %.80q: want always, never, or nothing", string(e))
	}
	return nil
}

// Enforcement returns the mode of a node; [EnforceDefault] if the node is unknown.
func (v View) Enforcement(node string) Enforcement {
	if n, ok := v.Node(node); ok {
		return n.Enforcement
	}
	return EnforceDefault
}

// NodesWith returns the names of this cluster's nodes that have a mode, sorted.
func (v View) NodesWith(mode Enforcement) (names []string) {
	for n := range v.Nodes() {
		if !n.Left && n.Enforcement == mode {
			names = append(names, n.Name)
		}
	}
	return names
}
