package advise

import (
	"slices"

	"github.com/varve-net/varve/policy"
)

// subject is what a rule applies to. Selectors with equal texts select the same.
type subject struct {
	selector  string
	nodes     bool // the selector is for nodes, not for endpoints
	direction policy.Direction
}

// deny is a deny rule.
type deny struct {
	ref   policy.Ref
	rule  *policy.Rule
	peers map[string]bool // by their keys; nil: every peer
}

// onePort is a port without the end of its range.
type onePort struct {
	protocol uint8
	name     string
	number   uint16 // 0 for a named port
}

func onePortOf(p policy.Port) onePort {
	if p.Name != "" {
		return onePort{protocol: p.Protocol, name: p.Name}
	}
	return onePort{protocol: p.Protocol, number: p.First}
}

// denies has the deny rules of a subject. The lists have positions in all, ascending.
type denies struct {
	all     []deny
	byPeer  map[string][]int
	anyPeer []int
	byPort  map[onePort][]int
	wide    []int // rules for all ports, or with a range
}

func newDenies() *denies { return &denies{byPeer: map[string][]int{}, byPort: map[onePort][]int{}} }

func (x *denies) add(ref policy.Ref, r *policy.Rule) {
	at, d := len(x.all), deny{ref: ref, rule: r}
	if matchesAnyPeer(r) {
		x.anyPeer = append(x.anyPeer, at)
	} else {
		d.peers = make(map[string]bool, len(r.Peers))
		for _, key := range keysOf(r) {
			d.peers[key] = true
			x.byPeer[key] = append(x.byPeer[key], at)
		}
	}
	if r.AllPorts || slices.ContainsFunc(r.Ports, func(p policy.Port) bool { return p.First != p.Last }) {
		x.wide = append(x.wide, at)
	} else {
		for _, p := range r.Ports {
			x.byPort[onePortOf(p)] = append(x.byPort[onePortOf(p)], at)
		}
	}
	x.all = append(x.all, d)
}

// keysOf returns the texts of what the peers of a rule select; none if it is for every peer.
func keysOf(r *policy.Rule) (keys []string) {
	if matchesAnyPeer(r) {
		return nil
	}
	for i := range r.Peers {
		keys = append(keys, r.Peers[i].Key())
	}
	return keys
}

// covering returns the first deny that certainly applies to every peer and port of an allow. It compares peers by the
// text of what they select, so it may miss one.
func (x *denies) covering(allow *policy.Rule) (deny, bool) {
	keys := keysOf(allow)
	for _, at := range x.candidates(keys, allow.Ports) {
		d := x.all[at]
		lacks := func(key string) bool { return !d.peers[key] }
		coversPeers := d.peers == nil || (len(keys) > 0 && !slices.ContainsFunc(keys, lacks))
		if coversPeers && coversPorts(d.rule, allow) {
			return d, true
		}
	}
	return deny{}, false
}

// candidates returns the denies that may cover the first peer, or those that may cover the first port, whichever are fewer.
func (x *denies) candidates(peers []string, ports []policy.Port) []int {
	var byPeer, byPort []int
	if len(peers) > 0 {
		byPeer = x.byPeer[peers[0]]
	}
	if len(ports) > 0 {
		byPort = x.byPort[onePortOf(ports[0])]
	}
	general, special := x.anyPeer, byPeer
	if len(x.wide)+len(byPort) < len(general)+len(special) {
		general, special = x.wide, byPort
	}
	out := slices.Concat(general, special)
	slices.Sort(out)
	return out
}
