// Package raftlog is the replicated log. It uses hashicorp/raft, which stores its entries with package wal. One Raft
// entry contains all appends that were waiting. Every record is kept in package history, and the state is computed from
// the records. No other package reads a clock for the log's time.
//
//	Append --> queue --> proposer --> wal (durable) --> fsm.State.Apply --> history --> answer
//	                                                              |                 |
//	                                                            View              feed --> Subscribe
//
// While the state applies one entry, the next one is written to disk, and requests for a
// third one are collected. The queue decides the order. An append gets its answer after all
// these steps.
//
// With several voters, "durable" means that a majority of them has stored the entry. Only
// the leader proposes entries. The other servers send their appends through Config.Forward
// (forward.go). docs/adr/0022 lists the differences to plain hashicorp/raft, with reasons.
//
// If a file of Raft is damaged, progress.go shows the loss, repair.go rebuilds the log, and elect.go restricts the node's vote (ADR
// 163).
package raftlog
