// Package findingpb has the statements of which answers and their doubts consist. A program reads the kind and the
// fields of a [Finding]. Its text is for people, and may change.
package findingpb
