// Package retention maintains the history of a node: its checkpoints, its retention and its daily check. internal/kit/past reads it.
package retention
