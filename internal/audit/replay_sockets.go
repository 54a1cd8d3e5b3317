package audit

import (
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

// endsOf returns the client and the server of one of [NodeQuery.Sockets].
func endsOf(k flows.Key) (src, dst flowEnd) {
	return flowEnd{addr: k.Src, name: k.SrcName}, flowEnd{addr: k.Dst, name: k.DstName}
}

// judgeSockets adds a group for the node's own connections that its policy would deny. They work now, whatever the real
// policies say.
func (r *replayRun) judgeSockets(sockets []flows.Key, nowNS int64) error {
	for _, k := range sockets {
		src, dst := endsOf(k)
		q := verdict.Question{Protocol: k.Protocol, Port: k.Port}
		both, ok, err := r.supposed.ask(&q, src, dst)
		if err != nil {
			return err
		}
		var is sides
		is[policy.Direction(k.Direction)] = both[policy.Direction(k.Direction)]
		if !ok || is.outcome() == Allowed {
			continue
		}
		f := flowCount{events: 1, firstNS: nowNS, lastNS: nowNS}
		f.src, f.dst, f.request = r.parties.of(src), r.parties.of(dst), r.requests.of(flows.Request{})
		f.protocol, f.port = k.Protocol, k.Port
		key := groupKey{from: r.supposed.workload(q.From), to: r.supposed.workload(q.To), reason: ifAppliedNow + openConnection + is.reason()}
		r.addToGroup(key, &f, &flowResult{was: Allowed, is: Denied, by: is})
	}
	return nil
}
