package gencluster

import (
	"encoding/binary"
	"fmt"

	"github.com/varve-net/varve/log/eventpb"
)

// listed is the largest number of backends in a list, the same as in Kubernetes' EndpointSlices.
const listed = 100

// AddService adds a service to the default namespace, with an address and this many backends. If outside is
// true, it has a second address for clients outside of the cluster.
func (g *Cluster) AddService(n, backends int, outside bool) error {
	set := &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: service(n)}, Type: eventpb.ServiceType_CLUSTER_IP,
		ClusterIps: [][]byte{binary.BigEndian.AppendUint32(nil, 10<<24|96<<16|uint32(n+1))},
		Ports:      []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
	}
	if outside {
		set.ExternalIps = [][]byte{binary.BigEndian.AppendUint32(nil, 12<<24|uint32(n+1))}
	}
	err := g.admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	for i := 0; i < backends && err == nil; i += listed {
		err = g.Backends(n, i/listed, min(listed, backends-i))
	}
	return err
}

func service(n int) string { return fmt.Sprintf("service%05d", n) }

// Backends creates or replaces a list of a service's backends.
func (g *Cluster) Backends(n, list, count int) error {
	p := &eventpb.BackendsChanged{
		Ref: &eventpb.BackendsRef{Namespace: "default", Name: fmt.Sprintf("%s-%d", service(n), list)}, Service: service(n), Replace: true,
		Ports: &eventpb.BackendPorts{Ports: []*eventpb.BackendPort{{Protocol: 6, Port: 8080}}},
	}
	for i := range count {
		a := binary.BigEndian.AppendUint32(nil, 11<<24+uint32(n*listed*listed+list*listed+i))
		p.Changed = append(p.Changed, &eventpb.Backend{Address: a, Ready: true, Serving: true, Node: nodeName(i % 2)})
	}
	return g.admin(&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: p}})
}
