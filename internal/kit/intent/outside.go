package intent

import (
	"cmp"
	"net/netip"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// lookups says how a client has used DNS.
type lookups struct {
	// isUnwatched says that no proxy has seen some of its responses, and watchedNS is since when one has; or 0.
	isUnwatched bool
	watchedNS   int64
	// named are the ports at which it has servers with a name.
	named map[Port]bool
}

func (p *Plan) lookupsByClient(flows []suggest.Flow) map[string]*lookups {
	all, ofCluster := map[string]*lookups{}, p.clusterResolvers()
	for _, f := range flows {
		client := p.nameOf(f.From)
		if all[client] == nil {
			all[client] = &lookups{named: map[Port]bool{}}
		}
		l := all[client]
		_, isDNS := p.resolverOf(f, ofCluster)
		switch {
		case f.To.DNSName != "":
			l.named[portOf(f)] = true
		case isDNS && f.From.Only == nil:
			l.isUnwatched = true
		case isDNS:
			l.watchedNS = min(cmp.Or(l.watchedNS, f.Evidence.FirstNS), f.Evidence.FirstNS)
		}
	}
	return all
}

// forUnnamedServers opens a port to the world if its servers may have been found by a name that varve has not seen. Their
// addresses will change.
func (p *Plan) forUnnamedServers(flows []suggest.Flow) (out []suggest.Flow) {
	byClient := p.lookupsByClient(flows)
	for _, f := range flows {
		l := byClient[p.nameOf(f.From)]
		hasLiteralAddress := !l.isUnwatched || (l.watchedNS != 0 && f.Evidence.LastNS > l.watchedNS)
		switch {
		case hasLiteralAddress || !isToAddress(f):
			out = append(out, f)
		case !isPublic(f.To.CIDR):
			if p.namespaces[f.From.Workload.Namespace] {
				p.warn("%s has rules for private addresses, which may change; %s", p.nameOf(f.From), namesHint)
			}
			out = append(out, f)
		case l.named[portOf(f)]: // it is from the time before the names were seen
		default:
			out = append(out, p.toTheWorld(f)...)
		}
	}
	return out
}

const namesHint = `to get names, apply a DNS rule with matchPattern "*" first`

// isToAddress reports whether a pod has used an address outside for something else than DNS.
func isToAddress(f suggest.Flow) bool {
	isOutside := f.To.CIDR != "" && f.To.Entity == ""
	return f.From.Workload != nil && isOutside && f.Port != dnsPort
}

func isPublic(cidr string) bool {
	server, err := netip.ParsePrefix(cidr)
	return err == nil && server.Addr().IsGlobalUnicast() && !server.Addr().IsPrivate()
}

// toTheWorld returns the flow itself if the policies in force do not allow more.
func (p *Plan) toTheWorld(f suggest.Flow) (all []suggest.Flow) {
	for _, r := range everywhere {
		wide := f
		wide.To = suggest.Party{CIDR: r.String()}
		wide.Evidence.Reason = "the DNS names of its servers are not known, and their addresses may change"
		_, isOpen := p.cluster.isOpen(*f.From.Workload, policy.Egress, wide.To, portOf(f))
		if !contains(wide.To.CIDR, f.To.CIDR) {
			wide.Evidence.Count = 0
		}
		if isOpen {
			all = append(all, wide)
		} else if contains(wide.To.CIDR, f.To.CIDR) {
			return []suggest.Flow{f}
		}
	}
	if p.namespaces[f.From.Workload.Namespace] {
		p.warn("%s may reach the whole world at %d/%s, since varve has not seen its DNS responses; %s",
			p.nameOf(f.From), f.Port, f.Protocol, namesHint)
	}
	return all
}
