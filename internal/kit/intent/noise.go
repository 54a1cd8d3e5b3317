package intent

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy/suggest"
)

const (
	// scanTargets is the least number of ports and servers at which a scanner has failed.
	scanTargets = 8
	// regularFactor is how much more often than its scans a scanner uses a connection that it really needs.
	regularFactor = 3
	// named is how many items a warning names.
	named = 5
)

// attempts has the connections of a client, by their server and port.
type attempts struct{ failed, worked map[string]uint64 }

// scanCount returns how often a scanner has typically tried a port. It is false if the client is no scanner.
func (a *attempts) scanCount() (uint64, bool) {
	var counts []uint64
	for target, count := range a.failed {
		if _, works := a.worked[target]; !works {
			counts = append(counts, count)
		}
	}
	if len(counts) < scanTargets || len(counts) <= len(a.worked) {
		return 0, false
	}
	slices.Sort(counts)
	return max(counts[len(counts)/2], 1), true
}

func (p *Plan) targetOf(f suggest.Flow) string {
	return fmt.Sprintf("%s at %d/%s", p.nameOf(f.To), f.Port, f.Protocol)
}

func (p *Plan) attemptsByClient() map[string]*attempts {
	all := map[string]*attempts{}
	for _, c := range p.in.Connections {
		client := p.nameOf(c.From)
		if all[client] == nil {
			all[client] = &attempts{map[string]uint64{}, map[string]uint64{}}
		}
		if c.Allowed && !c.Unanswered {
			all[client].worked[p.targetOf(c.Flow)] += c.Evidence.Count
		} else if p.isInside(c.To) { // servers outside may just be down
			all[client].failed[p.targetOf(c.Flow)] += c.Evidence.Count
		}
	}
	return all
}

// isInside reports whether a party is a pod, a node, or an address for pods.
func (p *Plan) isInside(party suggest.Party) bool {
	if party.Workload != nil || party.Entity != "" {
		return true
	}
	for n := range p.in.View.Nodes() {
		if slices.ContainsFunc(n.EndpointCIDRs, func(r netip.Prefix) bool { return contains(r.String(), party.CIDR) }) {
			return true
		}
	}
	return false
}

// withoutNoise returns the allowed connections, but not those of scanners, and no TCP that was never answered.
func (p *Plan) withoutNoise() (kept []suggest.Flow) {
	byClient, scanners, unanswered := p.attemptsByClient(), map[string]uint64{}, map[string]bool{}
	for client, a := range byClient {
		if count, is := a.scanCount(); is {
			scanners[client] = count
		}
	}
	refused := map[string][]string{} // what a scanner has reached, and will not
	for _, c := range p.in.Connections {
		client, target := p.nameOf(c.From), p.targetOf(c.Flow)
		uses, works := byClient[client].worked[target]
		scans, isScanner := scanners[client]
		isLookup := c.Port == dnsPort && works
		switch {
		case !c.Allowed:
		case isScanner && uses <= regularFactor*scans && !isLookup:
			p.ignored = append(p.ignored, c.Flow)
			if works {
				refused[client] = append(refused[client], target)
			}
		case !works && c.Protocol == "TCP":
			p.ignored = append(p.ignored, c.Flow)
			unanswered[client+" to "+target] = true
		default:
			kept = append(kept, c.Flow)
		}
	}
	p.Scanners = slices.Sorted(maps.Keys(refused))
	for client, targets := range refused {
		p.warn("%s looks like a scanner, so it gets no rule for %s; add those that it needs", client, phrase.List(slices.Compact(targets), named))
	}
	if len(unanswered) > 0 {
		p.warn("no rule for what has never got an answer: %s", phrase.List(slices.Sorted(maps.Keys(unanswered)), named))
	}
	return kept
}

// IsNoise reports whether the flows of a replay's group get no rule on purpose. The arguments are the group's words.
func (p *Plan) IsNoise(from, to, port string) bool {
	hasEnds := func(f suggest.Flow) bool { return isCalled(f.From, from) && isCalled(f.To, to) }
	isNeeded := func(f suggest.Flow) bool {
		return hasEnds(f) && strings.EqualFold(port, fmt.Sprint(f.Port, "/", f.Protocol))
	}
	return slices.ContainsFunc(p.ignored, hasEnds) && !slices.ContainsFunc(p.kept, isNeeded)
}

// isCalled reports whether such words as "shop/name=web", "shop/web-0" or "world" may mean a party.
func isCalled(party suggest.Party, words string) bool {
	namespace, rest, isPod := strings.Cut(words, "/")
	if !isPod || party.Workload == nil {
		return !isPod && party.Workload == nil
	}
	name, value, isLabel := strings.Cut(rest, "=")
	hasLabel := !isLabel
	for key, has := range party.Workload.Labels {
		hasLabel = hasLabel || (has == value && strings.HasSuffix("/"+key, "/"+name))
	}
	return hasLabel && namespace == party.Workload.Namespace
}
