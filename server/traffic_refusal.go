package server

import (
	"cmp"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/flows"
)

// maxRequestBreaks is how many breaks of requests and names a timeline has for one connection: the oldest ones.
const maxRequestBreaks = 16

// refusalProto returns nil for a flow of packets.
func refusalProto(r *flows.Request) *varvev1.TrafficRefusal {
	switch r.Kind() {
	case "":
		return nil
	case flows.ProtocolDNS:
		return &varvev1.TrafficRefusal{Kind: varvev1.TrafficRefusal_DNS_NAME, Text: r.Host, Question: &varvev1.RequestQuestion{DnsName: r.Host}}
	case "tls":
		return &varvev1.TrafficRefusal{Kind: varvev1.TrafficRefusal_SERVER_NAME, Text: r.Host, Question: &varvev1.RequestQuestion{ServerName: r.Host}}
	}
	return &varvev1.TrafficRefusal{
		Kind: varvev1.TrafficRefusal_REQUEST, Text: r.String(), Question: &varvev1.RequestQuestion{Method: r.Method, Path: r.Path, Host: r.Host},
	}
}

// questionProto converts a DNS question. latencyNS is the average.
func questionProto(r *flows.Request, latencyNS int64) *varvev1.FlowQuestion {
	return &varvev1.FlowQuestion{Name: r.Host, Type: r.QueryTypeName(), Rcode: r.RCodeName(), Rule: r.Rule, Problem: r.Problem, LatencyNs: latencyNS}
}

// limitRequestBreaks sorts breaks by their beginning, and leaves out those above maxRequestBreaks.
func limitRequestBreaks(all []*varvev1.TrafficBreak) []*varvev1.TrafficBreak {
	slices.SortFunc(all, func(a, b *varvev1.TrafficBreak) int { return cmp.Compare(a.FromUnixNs, b.FromUnixNs) })
	seen := map[[3]string]int{}
	return slices.DeleteFunc(all, func(b *varvev1.TrafficBreak) bool {
		if b.Refusal == nil {
			return false
		}
		connection := [...]string{b.From, b.To, b.Port}
		seen[connection]++
		return seen[connection] > maxRequestBreaks
	})
}
