package raftlog

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog/wal"
)

// salvage is a log that can be made of damaged files: a state, and the entries that continue it.
//
//	entries    |------------| damage |-----------------|
//	history    |----------------------------| mark
//	salvage                            base |----------|
type salvage struct {
	// mark says which state of the history is the base. If it is nil, the base is Raft's snapshot.
	mark    *appliedMark
	start   position
	base    fsm.View
	entries []*raft.Log
	all     fsm.View // the state after the entries
	// had is the end of the log before the damage, or zero if that is unknown.
	had position
}

func (v *salvage) end() position {
	if len(v.entries) == 0 {
		return v.start
	}
	return positionOf(v.entries[len(v.entries)-1])
}

// findSalvage sets s.salvage to the longest log that agrees with the history, whose last readable state is known.
// It returns the last state that history and entries give together.
func (s *Stopped) findSalvage(ctx context.Context, known fsm.View) (fsm.View, error) {
	left, err := wal.Salvage(filepath.Join(s.dir, walDir))
	if errors.Is(err, fs.ErrNotExist) {
		return known, nil
	}
	if err != nil {
		return known, err
	}
	known = s.mergeEntries(ctx, known, left.Runs)
	var choices []*salvage
	if s.lostSnapshot == nil {
		choices = append(choices, &salvage{start: position{s.snapshot.Term, s.snapshot.Index}})
	}
	for _, mark := range s.marks.applied {
		if mark.At.Index > 0 && mark.Revision <= known.Revision() {
			choices = append(choices, &salvage{mark: &mark, start: mark.At})
		}
	}
	for _, v := range choices {
		v.entries = continuation(left, v.start)
	}
	slices.SortStableFunc(choices, func(a, b *salvage) int { return b.end().compare(a.end()) })
	for _, v := range choices {
		members, ok := s.replaySalvage(ctx, v, known)
		if ok {
			v.had = s.endBeforeDamage(left)
			s.salvage, s.lastTerm = v, max(s.lastTerm, v.end().Term, v.had.Term)
			s.setVoters(members)
			break
		}
	}
	return known, ctx.Err()
}

// continuation returns the entries after a position, from the newest run that is known to continue it.
func continuation(left *wal.Salvaged, start position) []*raft.Log {
	for _, run := range slices.Backward(left.Runs) {
		next := slices.IndexFunc(run, func(e *raft.Log) bool { return e.Index == start.Index+1 })
		if next < 0 {
			continue
		}
		if next > 0 && run[next-1].Term == start.Term {
			return run[next:]
		}
		// An entry before the run is lost. The same leader has written both, or the run was never replaced.
		follows := start.Index == 0 || run[0].Term == start.Term || run[len(run)-1] == left.Last()
		if next == 0 && follows && run[0].Term >= start.Term {
			return run
		}
	}
	return nil
}

// endBeforeDamage returns the position of the last entry that was stored, or zero if that is unknown.
func (s *Stopped) endBeforeDamage(left *wal.Salvaged) position {
	marked := s.marks.stored.Last
	if last := left.Last(); last != nil && !positionOf(last).before(marked) && s.marks.stored != (storedMark{}) {
		return positionOf(last)
	}
	beyondMark := slices.ContainsFunc(left.Runs, func(run []*raft.Log) bool {
		return len(run) > 0 && marked.before(positionOf(run[len(run)-1]))
	})
	if s.marks.current() && !beyondMark {
		return marked
	}
	return position{}
}

// replaySalvage computes the states of v. It reports whether v has the records of the history, or a mark covers those that it lacks.
func (s *Stopped) replaySalvage(ctx context.Context, v *salvage, known fsm.View) (members raft.Configuration, ok bool) {
	members, ok = s.readBase(ctx, v, known)
	if !ok {
		return members, false
	}
	m := machine{state: fsm.Resume(v.base)}
	differs := func(r log.Record) bool { return r.Revision == known.Revision() && r.Chain != known.Chain() }
	for _, e := range v.entries {
		switch e.Type {
		case raft.LogConfiguration:
			members = raft.DecodeConfiguration(e.Data)
		case raft.LogCommand:
			m.records = m.records[:0]
			_, err := m.apply(e.Data)
			if err != nil || ctx.Err() != nil || slices.ContainsFunc(m.records, differs) {
				return members, false
			}
		default:
		}
	}
	v.all = m.state.View()
	covered := max(v.all.Revision(), s.marks.committed().Revision) >= known.Revision()
	return members, covered && len(members.Servers) > 0
}

// readBase sets v.base, and returns the members at that state.
func (s *Stopped) readBase(ctx context.Context, v *salvage, known fsm.View) (members raft.Configuration, ok bool) {
	if v.mark == nil {
		state, err := s.snapshotState(known.Cluster())
		if err != nil {
			return members, false
		}
		v.base = state.View()
		return s.snapshot.Configuration, true
	}
	v.base = known
	if v.mark.Revision < known.Revision() {
		v.base, _ = s.replayHistory(ctx, known.Cluster(), v.mark.Revision) // the chain value shows whether it has worked
	}
	return raft.DecodeConfiguration(v.mark.members), v.base.Chain() == v.mark.Chain
}
