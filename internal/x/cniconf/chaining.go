package cniconf

// Chaining is the kind of plugins that run before a given one. The values are the same as in Cilium.
type Chaining string

// Kinds of chaining.
const (
	ChainNone    Chaining = "none"
	ChainVeth    Chaining = "generic-veth" // any plugin that makes a veth pair: the first configuration
	ChainFlannel Chaining = "flannel"      // the first configuration that has flannel
)
