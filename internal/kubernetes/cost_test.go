package kubernetes

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/internal/testkit/testcost"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// objectsOf returns the objects with a number, by kind.
func objectsOf(t *testing.T, i int) map[string]any {
	name := fmt.Sprint("x", i)
	return map[string]any{
		"namespaces":      &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}},
		"networkpolicies": networkPolicy(name, map[string]any{"podSelector": map[string]any{"matchLabels": map[string]any{"app": name}}}),
		podsName:          pod(name, name, map[string]string{"app": name}),
		nodesName: &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"pool": "a"}},
			Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Address: fmt.Sprintf("198.18.%d.%d", i/200, 1+i%200)}}},
		},
		"services": manifestOf(t, "v1", "Service", name,
			fmt.Sprintf("spec: {type: LoadBalancer, clusterIP: 10.96.%d.%d, ports: [{port: 80}]}, status: {loadBalancer: {ingress: [{ip: %s}]}}",
				i/200, 1+i%200, fmt.Sprintf("198.19.%d.%d", i/200, 1+i%200))),
	}
}

func TestCostFollowsTheChange(t *testing.T) {
	testcost.Flat(t, func(rows int, count func(func())) {
		s := newEdgeStation(t, VIPSettings{Pools: true})
		lists, joins := map[string][]any{}, []*eventpb.Event{}
		for i := range rows + 1 {
			e := testevent.Node(fmt.Sprint("x", i), func(*eventpb.NodeJoined) {})
			e.Actor, e.Origin = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE}, &eventpb.Origin{Cluster: s.Cluster, Node: fmt.Sprint("x", i)}
			e.Stream, _ = log.StreamOf(e)
			joins = append(joins, e)
		}
		for some := range slices.Chunk(joins, batch) {
			if r, err := s.log.Append(t.Context(), some...); err != nil || r[0].Outcome != log.OutcomeApplied {
				t.Fatal(r, err)
			}
		}
		for i := range rows {
			for kind, o := range objectsOf(t, i) {
				lists[kind] = append(lists[kind], o)
			}
		}
		for _, source := range s.ordered {
			s.list(source.name, lists[source.name]...)
		}
		pods, now := s.sources[podsName], time.Now()
		statuses, findings := s.newStatusWriter(s.ordered), survey{Follower: s.Follower, sources: s.ordered}
		endpoints := &endpointWriter{Follower: s.Follower, pods: pods, isolated: isolatedIdentities{}, writes: map[string]*endpointWrite{}}
		round := func(err error) {
			s.outerAt, s.selectedAt = time.Time{}, time.Time{}
			s.settle()
			statuses.afterCatchUp(nil)
			findings.watched(now)
			endpoints.compare(now)
			unmanaged(pods, s.log.View())
			if err = errors.Join(err, statuses.round(t.Context())); err != nil {
				t.Fatal(err)
			}
		}
		round(endpoints.store.Replace(nil, ""))
		count(func() {
			round(nil)
			for kind, o := range objectsOf(t, rows) {
				round(s.sources[kind].Add(o))
				round(s.sources[kind].Delete(o))
			}
		})
	})
}
