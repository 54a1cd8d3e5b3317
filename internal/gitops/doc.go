// Package gitops reads files, folders and repositories as the tools that deploy them do: kustomize, Flux and Argo CD.
// Without [Options.Helm] it fetches nothing and runs no program. What it cannot read is a [Part] with a [Gap].
//
//	arguments --walk--> units --stage, render--> builds --Flux, Argo CD--> more builds --variables--> parts
//
// A unit is a folder with a kustomization, or the plain files of a folder. A unit with all that it leads to is a
// root. A unit that another root includes, such as a base, is not read by itself.
//
// The package charts runs helm for it. When somebody applies a folder, applyplan*.go compares it with the state, and
// internal/kit/api/changes appends the change as for a restore (ADR 139).
package gitops
