package cniconf

// Chaining is the kind of plugins that run before a given one. Except for passive, the values are the same as in Cilium.
type Chaining string

// Kinds of chaining.
const (
	ChainNone    Chaining = "none"
	ChainVeth    Chaining = "generic-veth" // any plugin that makes a veth pair: the first configuration
	ChainFlannel Chaining = "flannel"      // the first configuration that has flannel
	// ChainPassive is ChainVeth behind a plugin that enforces policies itself, such as Cilium's. The containers become
	// endpoints, so that other nodes know their labels, but they get no programs.
	ChainPassive Chaining = "passive"
)
