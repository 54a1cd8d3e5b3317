// Package restore has the API and the commands that save, inspect and restore snapshots, and that revert changes.
package restore
