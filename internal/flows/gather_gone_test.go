package flows

import (
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func minute(n int) int64 { return time.Date(2026, 3, 1, 0, n, 0, 0, time.UTC).UnixNano() }

// In this log n1 joins at minute 100, and has an endpoint from 200 to 300. From 400 on a policy selects all nodes. n2 joins at 500.
func newTimedLog(t *testing.T) *memlog.Log {
	l := memlog.New(t, "default")
	l.NowNS = minute(100)
	l.Node("n1", testevent.Node("n1"))
	l.NowNS = minute(200)
	l.Node("n1", testevent.Endpoint("n1", "web", 1))
	l.NowNS = minute(300)
	deleted := &eventpb.EndpointDeleted{Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Incarnation: 1}
	l.Node("n1", &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
	l.NowNS = minute(400)
	l.Admin(testevent.Policies(t, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: hosts},
		spec: {nodeSelector: {}, ingress: [{fromEntities: [all]}]}}`)...)
	l.NowNS = minute(500)
	l.Node("n2", testevent.Node("n2"))
	return l
}

func TestWhichGapsHideFlows(t *testing.T) {
	const now = 600
	for name, c := range map[string]struct {
		from, to                                int
		lost                                    uint64
		second, first, stopped, left, fromFiles bool
		gone                                    bool
	}{
		"before the join":                 {from: 0, to: 101, first: true},
		"deleted":                         {from: 0, to: 250, first: true, gone: true},
		"an endpoint came and went":       {from: 150, to: 350, gone: true},
		"crash":                           {from: 210, to: 211, gone: true},
		"crash without endpoints":         {from: 310, to: 390},
		"lost events":                     {from: 310, to: 311, lost: 1, gone: true},
		"restart":                         {from: 210, to: 220, stopped: true},
		"long stop":                       {from: 210, to: 221, stopped: true, gone: true},
		"long stop, soon without any":     {from: 295, to: 390, stopped: true},
		"crash with a host policy":        {from: 410, to: 411, gone: true},
		"first start with a host policy":  {from: 0, to: 501, second: true, first: true},
		"deleted with a host policy":      {from: 0, to: 550, second: true, first: true, gone: true},
		"removed after a stop":            {from: 210, to: 215, left: true, stopped: true},
		"ran again after its last copy":   {from: 198, to: 205, left: true, stopped: true, gone: true},
		"the future":                      {from: now, to: now + 60},
		"not yet in the archive":          {from: now - 1, to: now, fromFiles: true},
		"long missing in the archive":     {from: now - 60, to: now, fromFiles: true, gone: true},
		"last minute of a node that died": {from: now - 1, to: now, left: true, gone: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTimedLog(t)
			stored := struct{ past.Log }{l} // without a View, so the Past must read all that it needs
			p := past.New(past.Config{Log: stored, Cluster: "default", Now: func() time.Time { return time.Unix(0, minute(now)) }})
			s := &GatherNodes{Records: &ClusterRecords{Past: p, Archive: c.fromFiles}}
			gap := &varvev1.FlowGap{FromUnixNs: minute(c.from), ToUnixNs: minute(c.to), Lost: c.lost, Stopped: c.stopped}
			node := &varvev1.NodeCoverage{Node: "n1", RecordedFromUnixNs: minute(100), Gaps: []*varvev1.FlowGap{gap}}
			if c.second {
				node.Node = "n2"
			}
			if c.first {
				node.RecordedFromUnixNs = gap.ToUnixNs
			}
			former := map[string]int64{}
			if c.left {
				former[node.Node] = gap.ToUnixNs
			}
			for range 2 {
				l.RecordsRead.Store(0)
				covered := &varvev1.Coverage{ToUnixNs: gap.ToUnixNs, Nodes: []*varvev1.NodeCoverage{node}}
				err := s.markGone(t.Context(), covered, minute(now), former)
				if err != nil || gap.Gone != c.gone || covered.FlowsGone != c.gone {
					t.Errorf("got %v, %v; want gone: %t", covered, err, c.gone)
				}
			}
			if c.to < 500 && l.RecordsRead.Load() > 0 {
				t.Errorf("the second question has read %d records", l.RecordsRead.Load())
			}
		})
	}
}
