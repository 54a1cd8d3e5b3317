// Package log defines varve's log: the event envelope, its codec and hash chain,
// and the interfaces through which the rest of the system appends and reads.
// It is pure: no clock, no disk, no network. Package log/raftlog replicates it,
// package log/history keeps it.
//
// An auditor computes the hash chain like this, for each event:
//
//	encoded, err := log.Marshal(e)
//	chain = log.Next(chain, log.Leaf(encoded))
//
// Revision, effective time and outcome are not in the hashed bytes. A replay of the events in the chain's order gives them again.
//
// A digest is the sum, modulo 2^256, of the SHA-256 of each row, so it does not depend on their order. The state digest covers the rows
// of fsm, and is the same on every node. The tables digest covers the tables of one node, without interface indexes. Each agent records
// the digests that it has enforced, and `varve audit verify` computes them again.
package log
