// Package setting describes each flag and each value of the Helm chart once. It also sets flags from the environment
// and from the configuration file.
package setting

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Setting describes a flag, a value of the Helm chart, or both. `make manifest` writes the chart's files
// from these descriptions (ADR 133). The method of [Entry] that sets a field explains it.
type Setting struct {
	Heading Heading
	Flag    *pflag.Flag // nil for a value that a written template reads, and for a group
	NoValue string

	Path    string // such as "ipam.mode"; "" if the flag has no value of its own
	Comment string
	Default string // "" for a group, and if the value has the default of its flag
	Schema  string
	Needs   []Need
	Example any
	When    string
	Pods    []string

	InRecorder bool

	inExtraConfig bool
	place         int // in the help
}

// Need is what must hold if a value differs from its default.
type Need struct {
	Others []string // each is PATH=VALUE, where "..." at the end stands for any text
	Warn   bool     // else the chart refuses the value
}

// The pods that get arguments.
const (
	AgentPod = "agent"
	ProxyPod = "proxy"
)

// Common arguments of [Entry.NoValue].
const (
	FixedByMounts  = "the pod's mounts fix the path"
	FromKubernetes = "Kubernetes says it for the node"
)

// Entry completes a setting of a [List].
type Entry struct{ s *Setting }

// Recorder gives `varve recorder` the flag too.
func (e Entry) Recorder() Entry {
	e.s.InRecorder = true
	return e
}

// Helm gives the flag a value in the chart, with the flag's default, syntax and help.
// The agent gets the flag if the value differs from its default, or once for each item of a list.
func (e Entry) Helm(path string) Entry {
	e.s.Path = path
	return e
}

// NoValue says why the chart never gives the flag.
func (e Entry) NoValue(reason string) Entry {
	e.s.NoValue = reason
	return e
}

// ExtraConfig lets the value extraConfig give the flag, with this schema.
func (e Entry) ExtraConfig(schema string) Entry {
	e.s.inExtraConfig = true
	return e.Schema(schema)
}

// Comment replaces the flag's help in values.yaml and its reference.
func (e Entry) Comment(text string) Entry {
	e.s.Comment = text
	return e
}

// Preset gives the value another default than its flag has, in YAML.
func (e Entry) Preset(text string) Entry {
	e.s.Default = text
	return e
}

// Schema sets keywords of JSON Schema, as the inside of a YAML mapping. They replace those that the flag's syntax gives.
func (e Entry) Schema(keywords string) Entry {
	e.s.Schema = keywords
	return e
}

// Example is a value with which a test renders the chart. It must work in the first case of cli/testdata/chart/effects.yaml.
func (e Entry) Example(value any) Entry {
	e.s.Example = value
	return e
}

// When gives the flag exactly if this condition of a template holds.
func (e Entry) When(condition string) Entry {
	e.s.When = condition
	return e
}

// Always gives the flag also if the value has its default.
func (e Entry) Always() Entry { return e.When("true") }

// Pods says who gets the flag.
func (e Entry) Pods(names ...string) Entry {
	e.s.Pods = names
	return e
}

// Needs makes the chart refuse a changed value unless all others are as given.
func (e Entry) Needs(others ...string) Entry {
	e.s.Needs = append(e.s.Needs, Need{Others: others})
	return e
}

// Wants is like Needs, but the chart only warns, since a release has accepted the value without the others.
func (e Entry) Wants(others ...string) Entry {
	e.s.Needs = append(e.s.Needs, Need{Others: others, Warn: true})
	return e
}

// File makes shells complete the names of files, with these extensions if there are any.
func (e Entry) File(extensions ...string) {
	e.s.Flag.Annotations[cobra.BashCompFilenameExt] = extensions
}

// Folder makes shells complete the names of folders.
func (e Entry) Folder() { e.s.Flag.Annotations[cobra.BashCompSubdirsInDir] = []string{} }

// Hidden leaves the flag out of the help.
func (e Entry) Hidden() { e.s.Flag.Hidden = true }
