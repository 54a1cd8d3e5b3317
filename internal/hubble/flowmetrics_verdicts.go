package hubble

import (
	"strconv"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
)

// countVerdict counts a flow about which policy has decided.
func (m *Metrics) countVerdict(o *options, ends [2]end, f *flows.Flow) {
	match, decided := matchOf(f)
	if !decided {
		return
	}
	labels := o.values(ends, f.Direction).with(directionName(f.Direction), match, strings.ToLower(f.Verdict.String()))
	m.verdicts.add(labels, float64(f.Count), f.Count)
}

// matchOf returns the label "match", and whether policy has decided. Hubble says whether a rule has matched by
// peer, by port or by both. A row of varve can stand for rules of several kinds, so that is "unknown".
func matchOf(f *flows.Flow) (match string, decided bool) {
	switch {
	case f.Request.Kind() != "":
		return "l7/" + f.Request.Kind(), true
	case f.SrcIdentity == abi.IdentityHost: // as in Hubble: a node always reaches its pods
		return "", false
	case f.Verdict != flows.Forwarded && !f.Reason.ByPolicy():
		return "", false
	case f.Row != 0:
		return "unknown", true
	default:
		return "none", f.Verdict != flows.Forwarded
	}
}

// countToWorld counts a flow if it goes out of the cluster, and the options choose it.
func (m *Metrics) countToWorld(o *options, e *flows.ExplainedEvent, f *flows.Flow, ends [2]end, is Class) {
	port := ""
	switch f.Protocol {
	case policy.ProtoTCP, policy.ProtoUDP, policy.ProtoSCTP:
		port = strconv.Itoa(int(f.Port))
	case policy.ProtoICMP, policy.ProtoICMPv6:
	default:
		return
	}
	byDefault := f.Reason.ByPolicy() && f.Reason != abi.PolicyDenied // Hubble takes a deny rule for another drop
	otherDrop := f.Verdict == flows.Dropped && !byDefault
	passedReply := f.Verdict != flows.Dropped && f.Direction == abi.Ingress
	isSYN := f.Protocol == policy.ProtoTCP && e.Opens && e.Request == nil
	if !isWorld(f.DstIdentity) || passedReply || (otherDrop && !o.anyDrop) || (o.synOnly && !isSYN) {
		return
	}
	labels := o.values(ends, f.Direction).with(is.Protocol, f.Verdict.String())
	if o.port {
		labels = labels.with(port)
	}
	m.toWorld.add(labels, float64(f.Count), f.Count)
}

func isWorld(identity uint32) bool {
	return identity == abi.IdentityWorld || identity == abi.IdentityWorldIPv4 || identity == abi.IdentityWorldIPv6
}
