package raftlog

import (
	"io"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/encoded"
)

// EncodedStates is for the parts of an agent that store or send the state. With it, they encode a state only once.
func (l *Log) EncodedStates() *encoded.Cache { return &l.states }

// encoder returns what writes a state in the format of a snapshot.
func (l *Log) encoder(view fsm.View) func(io.Writer) error {
	return func(w io.Writer) error {
		if l.seedBytes != nil && view.Chain() == l.seedChain {
			_, err := w.Write(l.seedBytes)
			return err
		}
		state, err := l.states.Of(view)
		if err != nil {
			return err
		}
		return state.WriteSnapshot(w)
	}
}

// writeCheckpoint stores a state in the history. limit may wrap the file's writer.
func (l *Log) writeCheckpoint(view fsm.View, limit func(io.Writer) io.Writer) error {
	state, err := l.states.Of(view)
	if err != nil {
		return err
	}
	return l.history.WriteCompressedCheckpoint(state.Revision, func(w io.Writer) error { return state.WriteCompressed(limit(w)) })
}

func unlimited(w io.Writer) io.Writer { return w }

// fetchedState is readState for a state of another node. It keeps the bytes for the first checkpoint.
func (l *Log) fetchedState(r io.ReadCloser, err error) (*fsm.State, error) {
	state, err := readState(r, err)
	if from, isEncoded := r.(encoded.Reader); isEncoded && err == nil {
		l.states.Add(state.View(), from.State)
	}
	return state, err
}
