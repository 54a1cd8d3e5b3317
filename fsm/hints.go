package fsm

// Hinted says whether nodes follow the topology hints of a service's backends: those about
// zones, and those about nodes. They do so only if every ready backend has such a hint.
type Hinted struct{ Zones, Nodes bool }

// hintCounts is the sum of the counters of a service's lists.
type hintCounts struct{ ready, anyZone, anyNode int }

// Hinted says whether nodes follow the topology hints of the service's backends.
func (v View) Hinted(ref ServiceRef) Hinted { return v.tables().hinted(ref) }

func (t *tables) hinted(ref ServiceRef) Hinted {
	n, _ := tree(t.hints).Get(ref.key())
	return Hinted{Zones: n.ready > 0 && n.anyZone == 0, Nodes: n.ready > 0 && n.anyNode == 0}
}

// countHints adds a list to the sums of its service (by is 1), or subtracts it (by is -1).
func (s *State) countHints(l *BackendList, by int) {
	if l.Ready == 0 || l.Cluster() != "" { // its hints name zones and nodes of the other cluster
		return
	}
	key := l.ServiceRef().key()
	n, _ := tree(s.hints).Get(key)
	n = (hintCounts{n.ready + by*l.Ready, n.anyZone + by*l.ForAnyZone, n.anyNode + by*l.ForAnyNode})
	if n.ready == 0 {
		tree(s.hints).Delete(key)
	} else {
		tree(s.hints).Set(key, n)
	}
}
