package audit

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// The limits of a round, for the whole cluster.
const (
	maxEvents    = 20
	maxQuestions = 10
)

const (
	// repeatAfter is the shortest time between two writes for one pod and line.
	repeatAfter = 2 * time.Minute
	// forgetAfter is how long Kubernetes keeps an event by default.
	forgetAfter = time.Hour
)

// dropHistory has the attempts of earlier rounds. The limits of a round bound its size.
type dropHistory struct {
	notices map[noticeKey]attempt
	lines   map[lineKey]time.Time
	clients map[string]time.Time // by namespace
}

// attempt is the last try to write a notice.
type attempt struct {
	at      time.Time
	written bool
	dropNS  int64 // the newest drop that it was about
}

func newHistory() dropHistory {
	return dropHistory{notices: map[noticeKey]attempt{}, lines: map[lineKey]time.Time{}, clients: map[string]time.Time{}}
}

func (h dropHistory) record(n *notice, at time.Time, written bool) {
	h.notices[n.noticeKey] = attempt{at: at, written: written, dropNS: n.newestNS}
	h.lines[n.lineKey] = at
	h.clients[n.client] = at
}

func (h dropHistory) forget(now time.Time) {
	oldest := now.Add(-forgetAfter)
	maps.DeleteFunc(h.notices, func(_ noticeKey, a attempt) bool { return a.at.Before(oldest) })
	maps.DeleteFunc(h.lines, func(_ lineKey, at time.Time) bool { return at.Before(oldest) })
	maps.DeleteFunc(h.clients, func(_ string, at time.Time) bool { return at.Before(oldest) })
}

// due removes the notices that were written recently, or have no new drop.
func (h dropHistory) due(notices []*notice, now time.Time) []*notice {
	return slices.DeleteFunc(notices, func(n *notice) bool {
		last := h.notices[n.noticeKey]
		return last.written && (now.Sub(last.at) < repeatAfter || n.newestNS <= last.dropNS)
	})
}

// choose returns the notices that fit into a round. The clients' namespaces take turns, beginning with the one that has
// waited longest. So a scan uses only its own share, also if it hits all other namespaces.
func (h dropHistory) choose(due []*notice) (chosen []*notice) {
	queues := h.queues(due)
	asked := map[dropQuery]bool{}
	for len(queues) > 0 {
		var next [][]*notice
		for _, queue := range queues {
			i := slices.IndexFunc(queue, func(n *notice) bool { return len(asked) < maxQuestions || asked[n.question()] })
			if i < 0 || len(chosen) == maxEvents {
				continue
			}
			asked[queue[i].question()] = true
			chosen = append(chosen, queue[i])
			next = append(next, queue[i+1:])
		}
		queues = next
	}
	return chosen
}

// queues returns the notices of each client namespace, the most urgent first: connections that worked before, then one
// pod for each end of a line before a second one, then the lines that have waited longest.
func (h dropHistory) queues(due []*notice) (queues [][]*notice) {
	due = slices.Clone(due)
	slices.SortStableFunc(due, func(a, b *notice) int { return h.notices[a.noticeKey].at.Compare(h.notices[b.noticeKey].at) })
	type end struct {
		line     *line
		incoming bool
	}
	podsAt := map[end]int{}
	rank := map[*notice]int{}
	for _, n := range due {
		at := end{line: n.line, incoming: n.incoming}
		rank[n] = podsAt[at]
		podsAt[at]++
		if !n.broken {
			rank[n] += len(due)
		}
	}
	slices.SortStableFunc(due, func(a, b *notice) int {
		return cmp.Or(cmp.Compare(rank[a], rank[b]), h.lines[a.lineKey].Compare(h.lines[b.lineKey]))
	})
	byClient := map[string][]*notice{}
	for _, n := range due {
		byClient[n.client] = append(byClient[n.client], n)
	}
	clients := slices.SortedFunc(maps.Keys(byClient), func(a, b string) int {
		return cmp.Or(h.clients[a].Compare(h.clients[b]), cmp.Compare(a, b))
	})
	for _, client := range clients {
		queues = append(queues, byClient[client])
	}
	return queues
}
