// Package input reads the files that people write: manifests, settings and keys. All commands and the agent use it,
// so they accept the same forms and have the same limits.
//
//	files --Text--> UTF-8 --Documents--> trees --> objects
//	                      --Settings---> one tree --Decode--> a Go value
//
// The commands get the files of folders and repositories from internal/gitops. To read the objects of one:
//
//	for o, err := range f.Objects() { ... f.Name, o.Line, o.Kind, o.Class, o.Node ... }
//
// To read a file of settings, such as Helm's values:
//
//	text, err := input.ReadFile(path)
//	root, unread, err := input.Settings(text)
//
// A tree is a [yaml.Node] with lines, and without aliases and merge keys. Two places may share a node. Only
// [ReadFile] touches the machine; the rest only computes.
package input

import (
	"errors"
	"fmt"
	"strconv"
)

// Limits of all input. docs/reference/limits.md lists them.
const (
	// MaxBytes is the size of one file.
	MaxBytes = 32 << 20
	// MaxTotalBytes is the size of all files of one command.
	MaxTotalBytes = 512 << 20
	// MaxEntries is how many entries the lists and mappings of one document have together. They are counted
	// by their punctuation, before the document is parsed, because a tree takes far more memory than its text.
	MaxEntries = 1 << 21
	// MaxDepth is how deep lists and mappings are nested.
	MaxDepth = 128
	// MaxAliasValues is how many values the aliases of one file repeat.
	MaxAliasValues = 1 << 21
	// MaxAliasBytes is how much text the aliases of one file repeat.
	MaxAliasBytes = 64 << 20
	// MaxProblems is how many problems are reported for one file.
	MaxProblems = 100
)

// Error is a problem in the content of a file.
type Error struct {
	Source  string // the file's name; empty if the caller adds it
	Line    int    // from 1; 0 if the problem has no line
	Path    string // "spec.ports[0].port"; may be empty
	Problem string
	Remedy  string // may be empty
}

// Error returns "file:line: path: problem; remedy".
func (e *Error) Error() string {
	text := e.Problem
	if e.Remedy != "" {
		text += "; " + e.Remedy
	}
	if e.Path != "" {
		text = e.Path + ": " + text
	}
	switch {
	case e.Source != "" && e.Line > 0:
		return e.Source + ":" + strconv.Itoa(e.Line) + ": " + text
	case e.Source != "":
		return e.Source + ": " + text
	case e.Line > 0:
		return "line " + strconv.Itoa(e.Line) + ": " + text
	}
	return text
}

// In returns the problem with the name of its file.
func (e *Error) In(source string) *Error {
	named := *e
	named.Source = source
	return &named
}

// AsError returns the [Error] in err. If there is none, it returns one with the text of err.
func AsError(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Problem: err.Error()}
}

func tooLarge(limit int) *Error {
	return &Error{Problem: fmt.Sprintf("larger than the limit of %d MiB", limit>>20), Remedy: "split the input"}
}
