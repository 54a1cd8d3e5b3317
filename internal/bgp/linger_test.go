//go:build linux

package bgp

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// story writes the events for steps such as "joins n2" or "backends n1-ending n2".
type story struct{ testevent.Writer }

func (s story) apply(text string) {
	m, err := servicespec.Parse("test", []byte(text))
	if err != nil {
		s.T.Fatal(err)
	}
	for _, set := range m.Edge {
		s.Admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
	}
	for _, set := range m.Services {
		s.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	}
	for _, list := range m.Lists {
		s.Admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}})
	}
}

func (s story) tell(step string) {
	manifests := fmt.Sprintf(peering, "10.0.0.1")
	switch what, arg, _ := strings.Cut(step, " "); what {
	case "Cluster", "Local":
		s.apply(strings.Replace(manifests, "clusterIP:", "type: LoadBalancer, externalTrafficPolicy: "+what+", clusterIP:", 1))
	case "aggregated":
		s.apply(strings.Replace(manifests, "[ExternalIP]", "[ExternalIP], aggregationLengthIPv4: 24", 1))
	case "unadvertised":
		s.apply(strings.Replace(manifests, "advertisements: {}", "advertisements: {matchLabels: {a: b}}", 1))
	case "unexposed":
		s.apply(fmt.Sprintf(peering, ""))
	case "backends":
		var all []string
		for text := range strings.FieldsSeq(arg) {
			node, ending := strings.CutSuffix(text, "-ending")
			all = append(all, fmt.Sprintf("{addresses: [10.7.0.%s], nodeName: %s, conditions: {ready: %t, serving: true, terminating: %t}}",
				node[1:], node, !ending, ending))
		}
		s.apply(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web, labels: {kubernetes.io/service-name: web}},
 addressType: IPv4, ports: [{port: 80}], endpoints: [` + strings.Join(all, ", ") + "]}")
	case "joins":
		s.Node(arg, testevent.Node(arg, func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{{192, 0, 2, arg[1]}} }))
	case "excluded":
		s.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeLabelled{
			NodeLabelled: &eventpb.NodeLabelled{Name: arg, Labels: map[string]string{fitness.LabelExclude: ""}},
		}})
	case "dead", "leaves", "sessionless", "well":
		found := &eventpb.NodeAssessed{Name: arg, Dead: what == "dead", Leaving: what == "leaves", NoSession: what == "sessionless"}
		s.Admin(&eventpb.Event{Payload: &eventpb.Event_NodeAssessed{NodeAssessed: found}})
	default:
		d, err := time.ParseDuration(step)
		if err != nil {
			s.T.Fatal(err)
		}
		time.Sleep(d)
	}
}

// Each step is one round of n1. After the last, the log gives it no route.
func TestHowLongARouteLingers(t *testing.T) {
	const (
		replica = "joins n2, Local, backends n1, 1m, "
		alone   = "Cluster, excluded n1, 1m, "
		worker  = "joins n2, " + alone
	)
	for steps, want := range map[string]time.Duration{
		replica + "backends n1-ending n2":                                                time.Second,
		replica + "backends n1-ending, 1m, backends n1-ending n2":                        time.Second,
		replica + "backends n1 n2, 900ms, backends n1-ending n2":                         time.Second,
		replica + "backends n1 n2, 1s, backends n1-ending n2":                            0,
		replica + "backends n1-ending n2, 1m, backends n1-ending, backends n1-ending n2": time.Second,
		replica + "backends n1-ending n2, 300ms":                                         700 * time.Millisecond,
		replica + "backends n1-ending n2, 1s":                                            0,
		replica + "backends n1-ending n2, backends n2":                                   0,
		replica + "backends n2":                                                          0,
		alone + "joins n2":                                                               10 * time.Second,
		alone + "aggregated, joins n2":                                                   10 * time.Second,
		alone + "joins n2, leaves n1":                                                    time.Second,
		alone + "joins n2, unadvertised":                                                 0,
		alone + "joins n2, unexposed":                                                    0,
		alone + "joins n2, aggregated":                                                   0,
		alone + "joins n2, 4s, sessionless n2, 2s, well n2":                              time.Second,
		alone + "unadvertised":                                                           0,
		worker + "dead n2, 1m, well n2":                                                  10 * time.Second,
		worker + "leaves n2, 1m, well n2":                                                10 * time.Second,
		"joins n2, Cluster, 1m, joins n3, excluded n1":                                   0,
		"joins n2, excluded n2, Cluster, 1m, leaves n1":                                  time.Second,
		"joins n2, excluded n2, Cluster, 1m, dead n1":                                    0,
	} {
		synctest.Test(t, func(t *testing.T) {
			state, b := fsm.New("test"), New(Config{Node: "n1"})
			s := story{testevent.Writer{T: t, Cluster: "test", State: state}}
			b.status.Sessions = make([]speakerlink.SessionStatus, 1)
			var u speakerlink.Update
			for step := range strings.SplitSeq("joins n1, "+steps, ", ") {
				s.tell(step)
				had := len(b.linger.list())
				withdraws := b.take(state.View(), b.plan.Update(state.View()))
				u, _ = b.nextUpdate(true)
				if len(u.Linger) < had && !withdraws {
					t.Errorf("%s: at %q, the kernel changes before the route has gone", steps, step)
				}
			}
			var got time.Duration
			for _, l := range u.Linger {
				got += l.For
			}
			if got != want || len(b.table.Routes()) > 0 {
				t.Errorf("%s: it lingers for %s, want %s; the routes are %v", steps, got, want, b.table.Routes())
			}
		})
	}
}
