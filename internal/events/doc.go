// Package events lets users append to the log, and read, copy and verify it: over the API, over NATS, and with the commands in logcmd.
// logtime.go sets the log's time back after a wrong clock.
//
// If a voter was away for long, log/raftlog/backfill.go fetches the records that Raft's snapshot skipped. Readers wait meanwhile
// (logapi/fetching.go).
package events
