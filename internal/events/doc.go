// Package events is the feature with which users append to the log, and read, copy and verify it. Its subpackages have the API
// (logapi), the same calls over NATS (natsapi), and the commands (logcmd). logtime sets the log's time back after a wrong clock.
//
// If a voter was away for long, log/raftlog/backfill.go fetches the records that Raft's snapshot skipped. Readers wait meanwhile
// (logapi/fetching.go).
package events
