package fsm

import "sync"

// Resume returns a State that continues from a View, without the facts of a Draft. Its cost
// grows with the number of remembered requests; it shares every row with the View. The
// result has a new journal, so ChangesSince cannot compare its Views with those of the old
// State.
//
// Several goroutines may call it for one View at once.
func Resume(v View) *State {
	s := resume(v)
	s.requests = s.requests.fork()
	s.requestsHashed = s.requests.end
	for position := s.requests.first; position < s.requests.end; position++ {
		s.requestIndex.add(&s.requests.at(position).id, position)
	}
	return s
}

// freezeMu is held while the tables of a View are copied, because that marks them as
// shared.
var freezeMu sync.Mutex

// resume is Resume without the remembered requests.
func resume(v View) *State { return resumeTables(v.log()) }

func resumeTables(t *tables) *State {
	s := New(t.cluster)
	freezeMu.Lock()
	s.tables = *t.freeze()
	freezeMu.Unlock()
	s.journal = newJournal()
	s.rebuildStaged()
	return s
}
