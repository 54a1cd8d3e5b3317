// Package feature says how a feature registers what it owns (ADR 166).
package feature

// Feature is the type Feature in the root package of a folder in internal. Its methods register what the feature owns,
// and it has only those that it needs: [Commander], [Provider], [Router] and, on Linux, node.Registrar.
type Feature any
