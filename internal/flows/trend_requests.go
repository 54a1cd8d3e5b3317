package flows

import (
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
)

// Limits for the requests and names of which the trend remembers that they have worked.
const (
	maxRequestsOfLink = 1024
	maxRequests       = 100_000
)

// neverWorked is the id of the one history that all requests of a link share that have never worked. So random
// requests that are refused need no memory.
const neverWorked = 0

// requestHistories says for each link which requests have worked, and since when they are refused.
type requestHistories struct {
	seed  maphash.Seed
	links map[Link]map[uint64]*requestHistory // by id
	count int
}

type requestHistory struct {
	linkHistory
	repeated bool // it has worked more than once
}

func newRequestHistories() requestHistories {
	return requestHistories{seed: maphash.MakeSeed(), links: map[Link]map[uint64]*requestHistory{}}
}

// id is equal for requests that count as the same. It ignores the version of HTTP, the type of a DNS question, a host
// that is only the address of one of the server's pods, and the ids in a path.
func (x *requestHistories) id(r *Request) uint64 {
	var h maphash.Hash
	h.SetSeed(x.seed)
	add := func(text string) {
		_, _ = h.WriteString(text) // it never fails
		_ = h.WriteByte('/')       // it never fails
	}
	add(r.Kind())
	add(r.Method)
	if isAddress := strings.HasPrefix(r.Host, "[") || strings.Trim(r.Host, "0123456789.:") == ""; !isAddress || r.IsDNS() {
		add(r.Host)
	}
	for segment := range strings.SplitSeq(r.Path, "/") {
		if isID(segment) {
			segment = "0"
		}
		add(segment)
	}
	return max(neverWorked+1, h.Sum64())
}

// isID reports whether a segment of a path is a number, a UUID or a hash.
func isID(s string) bool {
	isNumber := s != "" && strings.Trim(s, "0123456789") == ""
	isHex := len(s) >= 16 && strings.Trim(s, "0123456789abcdefABCDEF-") == ""
	return isNumber || isHex
}

// note adds a flow of requests. For a refused one it returns its outage.
func (x *requestHistories) note(f *Flow) *Outage {
	link, id := f.Link(), x.id(&f.Request)
	if f.Verdict == Dropped && x.links[link][id] == nil {
		id = neverWorked
	}
	h := x.links[link][id]
	if h == nil {
		h = x.add(link, id)
	}
	h.lastNS = max(h.lastNS, f.LastNS)
	if f.Verdict == Dropped {
		return h.drop(f)
	}
	h.repeated = h.workedNS != 0 || f.Count > 1
	h.allow(f)
	return nil
}

func (x *requestHistories) add(link Link, id uint64) *requestHistory {
	if x.count >= maxRequests {
		x.forget(x.links)
	} else if of := x.links[link]; len(of) >= maxRequestsOfLink {
		x.forget(map[Link]map[uint64]*requestHistory{link: of})
	}
	if x.links[link] == nil {
		x.links[link] = map[uint64]*requestHistory{}
	}
	h := new(requestHistory)
	x.links[link][id] = h
	x.count++
	return h
}

// forget removes a quarter of the histories of some links. Requests that were seen only once go first, and those with
// an outage last. So random requests do not displace the regular ones.
func (x *requestHistories) forget(links map[Link]map[uint64]*requestHistory) {
	type entry struct {
		link   *Link
		id     uint64
		worth  int
		lastNS int64
	}
	var all []entry
	for link, of := range links {
		for id, h := range of {
			e := entry{link: &link, id: id, lastNS: h.lastNS}
			if len(h.outages) > 0 {
				e.worth = 2
			} else if h.repeated {
				e.worth = 1
			}
			all = append(all, e)
		}
	}
	slices.SortFunc(all, func(a, b entry) int { return cmp.Or(cmp.Compare(a.worth, b.worth), cmp.Compare(a.lastNS, b.lastNS)) })
	for _, e := range all[:len(all)/4] {
		x.remove(*e.link, e.id)
	}
}

func (x *requestHistories) remove(link Link, id uint64) {
	delete(x.links[link], id)
	x.count--
	if len(x.links[link]) == 0 {
		delete(x.links, link)
	}
}

// expire removes the histories that are older than the record.
func (x *requestHistories) expire(firstNS int64) {
	for link, of := range x.links {
		for id, h := range of {
			if h.lastNS < firstNS {
				x.remove(link, id)
			}
		}
	}
}

// Broken reports whether a flow was refused, although its link had worked before. For a request or a name, that one
// must have worked. An outage that has begun in the last seconds may be missing.
func (s *Store) Broken(f *Flow) bool {
	if f.Verdict != Dropped {
		return false
	}
	s.load()
	s.trend.mu.Lock()
	defer s.trend.mu.Unlock()
	var outages []Outage
	if x := &s.trend.requests; f.Request.Protocol != "" {
		if h := x.links[f.Link()][x.id(&f.Request)]; h != nil {
			outages = h.outages
		}
	} else if h := s.trend.links[f.Link()]; h != nil {
		outages = h.outages
	}
	for _, outage := range slices.Backward(outages) {
		if outage.FromNS <= f.LastNS {
			return outage.Broken()
		}
	}
	return false
}
