package audit

import (
	"cmp"
	"context"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/peerref"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// Most clients of a service look up its name first. The verdict for service:NAME does not depend on that, so this file does.

var kubeDNS = fsm.ServiceRef{Namespace: "kube-system", Name: "kube-dns"}

// dnsServiceOf returns the service that the client of an answer is taken to ask.
func dnsServiceOf(a *verdict.Answer) fsm.ServiceRef {
	if f, _ := finding.First[finding.NoLookup](a.Conclusion); f.Kind == finding.NoDNSService {
		return fsm.ServiceRef(fsm.ParseEndpointRef(f.Service))
	}
	return kubeDNS
}

// neededName returns the DNS name that the client looks up. The destination must be a name or a service.
func (w *Why) neededName() string {
	if w.Answer.Name != nil {
		return w.Answer.Name.Asked
	}
	return verdict.NameOfService(w.To.Service)
}

// lookup returns the question for the DNS name of a service, if the log denies a look-up that the client needs.
func (in *inquiry) lookup(q Query) (_ Query, needed bool) {
	if in == nil || !in.lookupDenied {
		return q, false
	}
	return q.byDNSName(), true
}

func (q Query) byDNSName() Query {
	return q.toward(peerref.OfDNSName(verdict.NameOfService(q.To.Service)))
}

// checkLookup finds out whether the client can look up a service that was given by its name. A client that has connected
// without a look-up needs none, unless a query of it has failed since.
func (in *inquiry) checkLookup(ctx context.Context, w *Why) error {
	client := w.Answer.From.Endpoint
	toOtherService := w.To.IsService() && w.To.Service != kubeDNS
	if client == nil || !toOtherService || w.Answer.Name != nil {
		return nil
	}
	worked := in.report.Worked
	servers := LookupsOf(ctx, in.Flows, in.question, client, w.neededName()).Servers
	in.queriesFail = len(servers) > 0 && servers[0].FailingSinceNS > worked.LastNS
	why, err := in.whyNoLookup(ctx, w.byDNSName(), w.Revision)
	if why == nil {
		return err
	}
	failedSince := len(servers) > 0 && servers[0].Fails && servers[0].LastNS > worked.LastNS
	if worked.Revision > in.Whole.Past.Oldest() && !failedSince {
		then := w.Between(w.ofWorkloads(in.question.View)).byDNSName()
		then.TimeNS = 0
		if deniedThen, err := in.whyNoLookup(ctx, then, min(worked.Revision, w.Revision)); deniedThen != nil || err != nil {
			return err
		}
	}
	f := finding.DNSQuery{Kind: finding.LookupDenied, Because: why}
	if w.Answer.Allowed() {
		f.Kind = finding.LookupNeeded
	}
	w.Findings = append(w.Findings, f)
	in.lookupDenied = true
	// The load balancer refuses such a query at the socket, which leaves no flow.
	if finding.Has(why, finding.NoBackend, finding.SelectsNothing, finding.NoReadyBackend) {
		in.queriesFail = true
	}
	return nil
}

// checkNamesake says if a question about pods without flows may mean their service, since that has the name and the port.
func (in *inquiry) checkNamesake(w *Why) {
	asked := cmp.Or(w.workloads.To, w.To)
	x, exists := in.question.View.Service(fsm.ServiceRef(asked.Ref))
	if !exists || in.report.Finding != None {
		return
	}
	leadsElsewhere := func(p *eventpb.ServicePort) bool {
		return p.Port == uint32(w.Answer.Port) && (p.TargetName != "" || cmp.Or(p.TargetPort, p.Port) != p.Port)
	}
	if slices.ContainsFunc(x.Set.Ports, leadsElsewhere) {
		w.assume(finding.Namesake{Service: x.Ref.String()})
	}
}

// whyNoLookup returns what keeps a client from looking up a name at the cluster's DNS service; nil if nothing does.
func (in *inquiry) whyNoLookup(ctx context.Context, q Query, at log.Revision) ([]finding.Finding, error) {
	a, err := in.Whole.Answer(ctx, q, at)
	if err != nil {
		return nil, ignoreDamage(ctx, ignoreAbsent(err))
	}
	why := a.Conclusion
	if besides, ok := finding.First[finding.DNSQuery](finding.In(a.Assumptions, finding.Lookup)); ok {
		why = besides.Because
	}
	_, hasDNS := in.question.View.Service(kubeDNS)
	refused := hasDNS && finding.Has(why, finding.NameRefused)
	if !refused && !finding.Has(why, finding.NoDNSService) {
		return nil, nil
	}
	return why, nil
}
