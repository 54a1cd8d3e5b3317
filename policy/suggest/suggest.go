// Package suggest writes the policies that allow some flows. It selects workloads by the labels that survive a rollout.
package suggest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Workload stands for all containers with the same labels.
type Workload struct {
	Namespace string
	Labels    map[string]string
}

func (w Workload) key() string {
	text := w.Namespace
	for _, k := range slices.Sorted(maps.Keys(w.Labels)) {
		text += "\x00" + k + "\x00" + w.Labels[k]
	}
	return text
}

// String returns such words as "shop/app=web,tier=front".
func (w Workload) String() string {
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(w.Labels)) {
		labels = append(labels, key+"="+w.Labels[key])
	}
	return w.Namespace + "/" + strings.Join(labels, ",")
}

// IsJob reports whether the workload has the label of a job's run.
func (w Workload) IsJob() bool { return w.jobLabel() != "" }

// IsRemote reports whether the workload belongs to another cluster.
func (w Workload) IsRemote() bool { return w.Labels[clusterLabel] != "" }

// Party is one end of a flow. Exactly one of Workload, AllOf, AnyPod, Entity, CIDR and DNSName is set.
type Party struct {
	Workload *Workload
	AllOf    string // all pods of this namespace; such a party gets rules, but stands in none
	AnyPod   bool   // all pods of the cluster
	Entity   string // a value for toEntities
	CIDR     string
	// DNSName is the name by which the client has learned the server's address. It needs another flow, to a DNS server.
	DNSName string
	// Only is what the workload's own policy has let pass in the flow; nil: everything.
	Only *Content
	// Covered says that this end needs no rule for the flow, since a wider one allows it.
	Covered bool
}

// String returns such words as "shop/app=web".
func (p Party) String() string {
	switch {
	case p.Workload != nil:
		return p.Workload.String()
	case p.AllOf != "":
		return p.AllOf + "/*"
	case p.AnyPod:
		return "any pod"
	}
	return cmp.Or(p.Entity, p.CIDR, p.DNSName)
}

// Content limits what a port carries.
type Content struct {
	DNS         []Name     `yaml:"dns,omitempty"`
	HTTP        []HTTPRule `yaml:"http,omitempty"`
	ServerNames []string   `yaml:"-"`
}

// Name selects DNS names. One field is set.
type Name struct {
	Name    string `yaml:"matchName,omitempty"`
	Pattern string `yaml:"matchPattern,omitempty"`
}

// HTTPRule allows some requests.
type HTTPRule struct {
	Method  string   `yaml:"method,omitempty"`
	Path    string   `yaml:"path,omitempty"`
	Host    string   `yaml:"host,omitempty"`
	Headers []Header `yaml:"headerMatches,omitempty"`
}

// Header is an item of headerMatches.
type Header struct {
	Mismatch string            `yaml:"mismatch,omitempty"`
	Name     string            `yaml:"name"`
	Secret   map[string]string `yaml:"secret,omitempty"`
	Value    string            `yaml:"value,omitempty"`
}

// Flow is a flow that was allowed.
type Flow struct {
	From, To Party
	Protocol string // "TCP", "UDP", "SCTP", "ICMP", "ICMPV6"
	Port     uint32 // of the destination; the type for ICMP
	Evidence Evidence
}

// Evidence says why a flow is needed. All fields may be zero.
type Evidence struct {
	Count           uint64
	FirstNS, LastNS int64
	// Reason says why its rule is wider than what was seen.
	Reason string
}

// Add adds the evidence of another flow.
func (e *Evidence) Add(other Evidence) {
	e.Count += other.Count
	e.FirstNS = min(cmp.Or(e.FirstNS, other.FirstNS), cmp.Or(other.FirstNS, e.FirstNS))
	e.LastNS = max(e.LastNS, other.LastNS)
	e.Reason = max(e.Reason, other.Reason) // the order of flows must not matter
}

// union returns what either lets pass. A DNS rule stays, because toFQDNs learns only through one.
func union(a, b *Content) *Content {
	if a != nil && b != nil {
		return &Content{sortedOnce(a.DNS, b.DNS), sortedOnce(a.HTTP, b.HTTP), sortedOnce(a.ServerNames, b.ServerNames)}
	}
	if only := cmp.Or(a, b); only != nil && len(only.DNS) > 0 {
		return &Content{DNS: []Name{{Pattern: "*"}}}
	}
	return nil
}

func sortedOnce[T any](a, b []T) (out []T) {
	all := map[string]T{}
	for _, x := range slices.Concat(a, b) {
		all[fmt.Sprintf("%#v", x)] = x
	}
	for _, key := range slices.Sorted(maps.Keys(all)) {
		out = append(out, all[key])
	}
	return out
}

// entries returns the items of toPorts for a port. Each kind of rules needs an item of its own.
func (c *Content) entries(p Port) (out []Ports) {
	if len(c.DNS) > 0 {
		return []Ports{{Ports: []Port{p}, Rules: Content{DNS: sortedOnce(c.DNS, nil)}}}
	}
	if len(c.HTTP) > 0 {
		out = append(out, Ports{Ports: []Port{p}, Rules: Content{HTTP: sortedOnce(c.HTTP, nil)}})
	}
	if len(c.ServerNames) > 0 {
		out = append(out, Ports{Ports: []Port{p}, ServerNames: sortedOnce(c.ServerNames, nil)})
	}
	return out
}
