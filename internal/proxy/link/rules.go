package link

import "net/netip"

// Rules has the parts of policy that the proxies cannot read from the BPF maps. While policy changes, the
// file has both the old and the new rules, so that it always covers the rows in the kernel. Rows and classes
// are named by hashes of their content, so an id never changes its meaning.
type Rules struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	// Revision of the log that the rules come from.
	Revision uint64 `json:"revision"`
	// Sets are the sets of selectors that Rows and Classes point into, each sorted.
	Sets [][]string `json:"sets"`
	// Endpoints are the endpoints of this node whose tables have entries in Rows or Classes.
	Endpoints []Endpoint `json:"endpoints"`
	Rows      []Row      `json:"rows"`
	Classes   []Class    `json:"classes"`
	// Requests are the rows with abi.PolicyL7.
	Requests []RequestRow `json:"requests,omitempty"`
}

// RequestRow is a policy row with abi.PolicyL7. Rules is the text of the policy.L7Rules.
type RequestRow struct {
	ID    uint64 `json:"id"`
	Rules string `json:"rules"`
}

// Endpoint is an endpoint of this node. If it was replaced by a new one with the same name, both may be here
// for a moment, with different ids.
type Endpoint struct {
	ID          uint32     `json:"id"`
	Namespace   string     `json:"namespace"`
	Name        string     `json:"name"`
	Incarnation uint64     `json:"incarnation"`
	IPv4        netip.Addr `json:"ipv4"` // the zero Addr: none
	IPv6        netip.Addr `json:"ipv6"`
	// Tables are its egress tables; two during a change.
	Tables []uint64 `json:"tables"`
}

// Row is a policy row with abi.PolicyDNS. Set is the index in Sets of the names
// that may be asked for; -1: every name.
type Row struct {
	ID  uint64 `json:"id"`
	Set int    `json:"set"`
}

// EveryName is the set of a Row that admits every name.
const EveryName = -1

// Class is a class of DNS names that a rule of a table allows (toFQDNs). Set is the index of its names in Sets.
type Class struct {
	Table uint64 `json:"table"`
	ID    uint64 `json:"id"`
	Set   int    `json:"set"`
}

// A selector in a set is the canonical text of a policy.FQDNSelector: lower case,
// with a dot at its end, a pattern if it holds a '*', and "*" for every name.
