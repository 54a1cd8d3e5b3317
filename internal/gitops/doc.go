// Package gitops is the feature with which users apply a folder of manifests as a whole. objectapi and objectcmd have the API and
// the commands. internal/kit/filetree reads the folder, applyplan compares it with the state, and internal/kit/api/staged appends
// the change as for a restore (ADR 139).
package gitops
