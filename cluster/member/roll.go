package member

import (
	"container/list"
	"maps"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/fsm/recorded"
)

// roll knows since when the leader has been waiting for each node's next report. Its cost follows the reports and the
// changes of nodes. The zero value knows no node.
type roll struct {
	feed    index.NodeFeed
	entries map[string]*rollEntry // by name
	names   map[string]string     // by server id
	waiting list.List             // of the names that are not missing; the longest wait first
	missing map[string]bool
	sorted  []string       // of missing; nil after a change
	zones   map[string]int // how many nodes of each zone may vote
}

type rollEntry struct {
	since time.Time
	place *list.Element // nil while the node is missing
}

// follow takes the nodes of a view. The wait for a new one begins now.
func (r *roll) follow(view fsm.View, self string, now time.Time) {
	if r.entries == nil {
		r.entries, r.names, r.missing, r.zones = map[string]*rollEntry{}, map[string]string{}, map[string]bool{}, map[string]int{}
	}
	r.feed.Follow(view, func(was, is *fsm.Node) {
		r.countZone(was, -1)
		r.countZone(is, 1)
		reported, reports := isMember(was) && was.ServerID != self, isMember(is) && is.ServerID != self
		if reported && reports && was.ServerID == is.ServerID {
			return
		}
		if reported {
			r.unlist(was.Name)
			delete(r.entries, was.Name)
			if r.names[was.ServerID] == was.Name {
				delete(r.names, was.ServerID)
			}
		}
		if reports {
			r.names[is.ServerID] = is.Name
			r.entries[is.Name] = &rollEntry{now, r.waiting.PushBack(is.Name)}
		}
	})
}

func isMember(n *fsm.Node) bool { return n != nil && n.Cluster() == "" && !recorded.LacksAgent(n) }

func (r *roll) countZone(n *fsm.Node, by int) {
	if !isMember(n) || n.Worker || n.Zone == "" {
		return
	}
	r.zones[n.Zone] += by
	if r.zones[n.Zone] == 0 {
		delete(r.zones, n.Zone)
	}
}

func (r *roll) unlist(name string) {
	if place := r.entries[name].place; place != nil {
		r.waiting.Remove(place)
		return
	}
	delete(r.missing, name)
	r.sorted = nil
}

// hear notes a report. A node that follow has not taken yet needs no note.
func (r *roll) hear(id string, now time.Time) {
	if name, known := r.names[id]; known {
		r.unlist(name)
		*r.entries[name] = rollEntry{now, r.waiting.PushBack(name)}
	}
}

// since returns when the wait for a node began.
func (r *roll) since(name string, now time.Time) time.Time {
	if e := r.entries[name]; e != nil {
		return e.since
	}
	return now // the node has just joined
}

// silentSince returns the sorted names of the nodes whose wait began before a time. Do not change the slice. The time
// must not be earlier than that of the last call.
func (r *roll) silentSince(limit time.Time) []string {
	for first := r.waiting.Front(); first != nil; first = r.waiting.Front() {
		name, _ := first.Value.(string)
		if !r.entries[name].since.Before(limit) {
			break
		}
		r.waiting.Remove(first)
		r.entries[name].place, r.missing[name], r.sorted = nil, true, nil
	}
	if r.sorted == nil {
		r.sorted = slices.Clip(slices.Sorted(maps.Keys(r.missing)))
	}
	return r.sorted
}
