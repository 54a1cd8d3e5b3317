// Package adopt takes a namespace from no policies to default deny (ADR 176). Package intent writes the policies. This package
// has the steps around that: the folder, the trial, and the table of each namespace's stage.
package adopt
