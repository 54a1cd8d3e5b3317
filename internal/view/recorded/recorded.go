// Package recorded says what marks the log of a recorder, which follows a cluster whose network is not varve (ADR 137).
package recorded

import (
	"iter"
	"slices"

	"github.com/varve-net/varve/fsm"
)

// Node is the name of the recorder's own node. Its flow record has the flows of the whole cluster.
const Node = "recorder.varve.net"

// NoAgent is the setting of each node that a recorder has copied from Kubernetes.
const NoAgent = "agent=none"

// Streams of notes. The later one says whether the cluster has policies that varve cannot judge.
const (
	// NoteUnjudged has an object that names one such policy for each namespace, and for "" if it is cluster-wide.
	NoteUnjudged  = "kubernetes/unjudged"
	NoteAllJudged = "kubernetes/all-judged"
)

// NoteResumed is the stream of the notes that end a time in which the recorder did not follow its cluster.
const NoteResumed = "kubernetes/resumed"

// BeforeTheLog is the earliest time, in Unix nanoseconds, of what a recorder has found at its first start.
const BeforeTheLog = 1

// Log reports whether a View is one of a recorder's log.
func Log(view fsm.View) bool {
	_, ok := view.Node(Node)
	return ok
}

// LacksAgent reports whether a recorder has copied a node from Kubernetes.
func LacksAgent(n *fsm.Node) bool { return slices.Contains(n.Settings, NoAgent) }

// Members yields the nodes on which varve runs, or has run.
func Members(view fsm.View) iter.Seq[*fsm.Node] {
	return func(yield func(*fsm.Node) bool) {
		for n := range view.Nodes() {
			if !LacksAgent(n) && !yield(n) {
				return
			}
		}
	}
}

// HasUnjudged reports whether the cluster has policies that varve cannot judge.
func HasUnjudged(view fsm.View) bool {
	return view.StreamRevision("note/"+NoteUnjudged) > view.StreamRevision("note/"+NoteAllJudged)
}
