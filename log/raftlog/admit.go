package raftlog

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/log"
)

// admitLate calls Config.Admit for the requests that were made just before this server became the leader. It answers
// those that are refused, and returns the others.
func (l *Log) admitLate(batch []*request) []*request {
	return slices.DeleteFunc(batch, func(r *request) bool {
		if !r.needsAdmit {
			return false
		}
		err := l.admitEncoded(r)
		if err != nil {
			r.answer <- answer{err: err}
		}
		return err != nil
	})
}

// admitEncoded encodes the events again, because Admit may remove fields.
func (l *Log) admitEncoded(r *request) error {
	encoded := r.events
	r.events = nil
	r.size = 0
	for i, b := range encoded {
		e, err := log.Unmarshal(b)
		if err == nil {
			err = l.config.Admit(e)
		}
		if err == nil {
			err = r.add(e)
		}
		if err != nil {
			return fmt.Errorf("event %d of the group: %w", i, err)
		}
	}
	return nil
}
