package audit

import (
	"strings"

	"github.com/miekg/dns"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict"
)

// A client whose name no longer resolves sends no packet to its server. So the lookups of a name are a link of their own. It exists
// only from the first success on, since each search domain adds lookups that have always failed.

// lookupRequests has [varvev1.LinkHistory.Request] for the lookups of each type. Some servers fail for one of them.
var lookupRequests = map[uint16]string{dns.TypeA: "lookup of A", dns.TypeAAAA: "lookup of AAAA"}

func isLookup(l *varvev1.LinkHistory) bool { return strings.HasPrefix(l.Request, "lookup of ") }

func lookupKey(client, name, request string) readKey {
	return readKey{flows.Link{From: workload.NameOf(client), To: strings.ToLower(strings.TrimSuffix(name, "."))}, request}
}

// addLookup takes an allowed flow. It may be a DNS query, or a connection that shows what a name is good for.
func (r *reader) addLookup(f *flows.Flow) {
	if f.SrcName == "" {
		return
	}
	if !f.Request.IsDNS() {
		r.addPortOfNames(f)
		return
	}
	request, answered := lookupRequests[f.Request.QueryType], f.Replies.Answered
	if request == "" || answered.Count == 0 || f.Spread.Varies&flows.VariesHost != 0 { // without a response, the DNS server's link fails
		return
	}
	key := lookupKey(f.SrcName, f.Request.Host, request)
	l, resolves := r.find(key), f.Request.RCode == dns.RcodeSuccess
	if l == nil && !resolves {
		return
	}
	if l == nil {
		l = r.newLink(key)
	}
	l.lastNS = max(l.lastNS, f.LastNS)
	if resolves {
		l.AllowedUnixNs = earlier(l.AllowedUnixNs, f.FirstNS)
		l.addAnswer(f, answered.LastNS)
		return
	}
	if f.Request.QueryType == dns.TypeAAAA && r.find(lookupKey(f.SrcName, f.Request.Host, lookupRequests[dns.TypeA])) != nil {
		return // one attempt asks for both
	}
	run := &varvev1.FailureRun{FromUnixNs: min(f.FirstNS, answered.LastNS), LastUnixNs: answered.LastNS, Failed: answered.Count}
	if r.sample(f, run) {
		run.Name, run.Services = key.To, nil
		run.Server, run.Address = "", "" // those of the DNS server
		addRun(l.LinkHistory, run)
	}
}

// addPortOfNames gives the lookups of a connection's names its port.
func (r *reader) addPortOfNames(f *flows.Flow) {
	note := func(name string, port uint16) {
		for _, request := range lookupRequests {
			if l := r.find(lookupKey(f.SrcName, name, request)); l != nil {
				l.Protocol, l.Port = uint32(f.Protocol), uint32(port)
			}
		}
	}
	for _, name := range f.DstNames {
		note(name, f.Port)
	}
	if d := f.Dialled; d.Service != "" && f.Count > 0 {
		note(verdict.NameOfService(parseService(d.Service)), d.Port)
	}
}

func parseService(name string) fsm.ServiceRef { return fsm.ServiceRef(fsm.ParseEndpointRef(name)) }
