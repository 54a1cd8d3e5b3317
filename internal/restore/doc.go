// Package restore has the API and the commands that save, inspect and restore snapshots, and that revert changes. restoreplan computes
// the events that lead from one state to another.
package restore
