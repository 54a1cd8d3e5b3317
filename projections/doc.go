// Package projections computes from a View exactly what a node's BPF maps should hold.
// Every function is pure, and every row has its cause.
//
// The 64-bit ids of tables, scopes, classes, CIDR peers and rows are hashes of what they
// stand for, and of the cluster's name. So a row is the same on every replica and after
// every restart. Indexes of interfaces can change at each boot, so they are zero here, and
// package dataplane adds them.
//
// This computes the tables of the node n1:
//
//	tables, err := projections.Build(state.View(), "n1")
//	fmt.Println(tables.Endpoints.Len(), "endpoints at revision", tables.Revision)
//
// # From View to tables
//
// An address resolves to a peer: an identity, or a CIDR that some rule names. A policy table holds the rules of one direction for one
// identity and its named ports. Its scope is the set of selectors in these rules, and a class is the subset that matches a peer. So a
// verdict takes three steps (ADR 4):
//
//  1. The address gives the peer.
//  2. Scope and peer give the class.
//  3. Table, class, protocol and port give allow or deny.
//
// The BPF programs do this in bpf/include/policy/policy.h. Verdicts and both proxies call abi.Decide, and TestDecide in bpf compares
// the two.
//
// The state resolves each policy first: Services and groups become selectors and CIDRs, and the cluster's settings add peers (ADR 141).
// Tiers are resolved here: tier_order.go has their order, and each row has the final result (ADR 85).
//
// A changed policy makes new tables, and one atomic update switches an endpoint to them (ADR 5). Then the generation of its addresses
// grows, so that open connections are evaluated again (ADR 7).
package projections
