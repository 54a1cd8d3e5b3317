package matrix

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

// scene is a trial with one service, one event, and the long flows of many combinations. The service has TCP
// and UDP at two ports: the first for the long flows, the second for a flood.
type scene struct {
	*trial
	backends []*container
	flows    []*longFlow
	flooded  atomic.Int64 // how many short flows have reached a backend
}

// stranger is the name of the server in a container that is never a backend.
const stranger = "stranger"

// play opens the flows, lets the event happen, and returns when each flow has its fate.
func (s *scene) play(all []combination, number int) {
	// Only the servers' ports are open, so replies and errors reach a container only as part of a known flow.
	s.applyManifest(s.w.here, fmt.Sprintf(`{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: trial},
		spec: {endpointSelector: {}, ingress: [{fromEntities: [all], toPorts: [{ports: [{port: "%d"}, {port: "%d"}]}]}]}}`, s.port, s.port+1))
	backends := []*container{s.addServer(s.w.here, "old", dual{})}
	if s.has(entryChanges) { // so the next entry node must find the right one
		backends = append(backends, s.addServer(s.w.there, "other", dual{}),
			s.startServer(&container{ns: s.w.here.NS, node: s.w.here, addrs: s.w.here.addrs}, "node"))
	}
	s.Cleanup(func() { s.removeService() })
	s.setBackends(backends...)
	for _, c := range all {
		x := newTrial(s.TB, s.w, c, number)
		if c.has(outside) {
			s.Must(runScript(s.w.outside, "", "ip", "address", "replace", x.outsideAddr.String(), "dev", "lo", "nodad"))
		}
		s.flows = append(s.flows, x.openLongFlows()...)
	}
	if s.has(flood) {
		s.establish()
	}

	over := make(chan struct{})
	var running sync.WaitGroup
	for _, f := range s.flows {
		running.Go(func() { f.run(over) })
	}
	s.happen()
	close(over)
	defer time.AfterFunc(*patience, func() {
		for _, f := range s.flows {
			_ = f.conn.Close()
		}
	}).Stop()
	running.Wait()
}

// establish uses each flow again after a pause. Only then is a UDP flow more than a query, for varve as for
// Linux's conntrack.
func (s *scene) establish() {
	<-s.limit(2*time.Second + resendEvery).Done()
	for _, f := range s.flows {
		s.Must(f.greet())
	}
}

func (s *scene) setBackends(backends ...*container) {
	s.backends = backends
	s.applyService()
}

// addServer adds a container that answers at the ports of the scene, until the scene ends.
func (s *scene) addServer(n *node, role string, addrs dual) *container {
	c := s.w.addContainerAt(n, fmt.Sprint(role, "-", s.port), addrs)
	s.Must(s.w.settle(s.limit(startLimit), n))
	return s.startServer(c, role)
}

// startServer starts a server in c, which may also stand for a node.
func (s *scene) startServer(c *container, role string) *container {
	for _, a := range c.addrs {
		at := place{c.ns, c.node.cgroup, a}
		s.answer(at, s.port, role, func() {})
		s.answer(at, s.port+1, role, func() { s.flooded.Add(1) })
	}
	return c
}

// remove takes a container's interface away. So no client hears from its sockets again.
func (s *scene) remove(c *container) {
	if s.has(adopted) {
		s.w.ip(c.node.NS, "link delete %s", c.name)
	}
	ctx := s.limit(startLimit)
	_, err := c.node.Client.Endpoints.Delete(ctx, connect.NewRequest(&varvev1.DeleteEndpointRequest{Name: c.name}))
	s.Must(err)
	s.Must(s.w.settle(ctx, c.node))
}

// routeTo makes a node the entry node of the load balancer's addresses.
func (s *scene) routeTo(n *node) {
	for family, a := range loadBalancerAddrs {
		s.w.ip(s.w.router, "route replace %s via %s", a, n.addrs[family])
	}
}

// flood sends short flows from outside to the node port of both nodes, in both families: datagrams, and
// connections that close at once.
func (s *scene) flood() {
	for family, domain := range []int{unix.AF_INET, unix.AF_INET6} {
		s.Must(s.w.outside.Do(func() (err error) {
			for i := 0; i < 3*smallMap && err == nil; i++ {
				entry, kind := s.w.nodes()[i%2], [...]int{unix.SOCK_DGRAM, unix.SOCK_DGRAM, unix.SOCK_STREAM}[i%3]
				err = sendShortFlow(domain, kind, netip.AddrPortFrom(entry.addrs[family], firstNodePort+s.port+1-firstPort))
			}
			return err
		}))
	}
	testwait.Until(s, "the flood", func(context.Context) error {
		if got := s.flooded.Load(); got < smallMap {
			return fmt.Errorf("only %d short flows have reached the backend", got)
		}
		return nil
	})
}

func sendShortFlow(domain, kind int, to netip.AddrPort) error {
	fd, err := unix.Socket(domain, kind|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	if kind == unix.SOCK_DGRAM {
		err = unix.Sendto(fd, []byte("0\n"), 0, sockaddr(to))
	} else if err = unix.Connect(fd, sockaddr(to)); errors.Is(err, unix.EINPROGRESS) {
		err = nil
	}
	return errors.Join(err, unix.Close(fd))
}

// name returns the name of the service.
func (s *scene) name() string { return fmt.Sprint("long-", s.port) }

// service returns the manifest of the Service. Each proxy gets the same.
func (s *scene) service() string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s},
		spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, clusterIP: %q, clusterIPs: [%[2]q, %q], ports: [%s]},
		status: {loadBalancer: {ingress: [{ip: %q}, {ip: %q}]}}}`,
		s.name(), clusterIPs[0], clusterIPs[1], s.ports(func(port uint16) string {
			return fmt.Sprintf("targetPort: %d, port: %d, nodePort: %d", port, firstServicePort+port-firstPort, firstNodePort+port-firstPort)
		}), loadBalancerAddrs[0], loadBalancerAddrs[1])
}

// slice returns the name and the manifest of the EndpointSlice of a family.
func (s *scene) slice(family int) (name, manifest string) {
	var endpoints []string
	for _, c := range s.backends {
		endpoints = append(endpoints, fmt.Sprintf("{addresses: [%q], nodeName: %s}", c.addrs[family], c.node.Name))
	}
	name = fmt.Sprint(s.name(), "-", family)
	return name,
		fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %s, labels: {kubernetes.io/service-name: %s}},
		addressType: %s, endpoints: [%s], ports: [%s]}`, name, s.name(), [...]string{"IPv4", "IPv6"}[family], strings.Join(endpoints, ", "),
			s.ports(func(port uint16) string { return fmt.Sprint("port: ", port) }))
}

// ports lists the ports of the service, each with these further fields.
func (s *scene) ports(fields func(port uint16) string) string {
	var list []string
	for _, port := range []uint16{s.port, s.port + 1} {
		for _, protocol := range []string{"tcp", "udp"} {
			list = append(list, fmt.Sprintf("{name: %s%d, protocol: %s, %s}", protocol, port, strings.ToUpper(protocol), fields(port)))
		}
	}
	return strings.Join(list, ", ")
}

// applyService and removeService return when the change of the service is in force.
func (s *scene) applyService() {
	_, v4 := s.slice(0)
	_, v6 := s.slice(1)
	ctx, manifest := s.limit(startLimit), strings.Join([]string{s.service(), v4, v6}, "\n---\n")
	_, err := s.w.here.Client.Services.Apply(ctx, connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: manifest}))
	s.Must(err)
	s.Must(s.w.settle(ctx, s.w.here))
}

func (s *scene) removeService() {
	ref := &eventpb.ServiceRef{Namespace: "default", Name: s.name()}
	_, err := s.w.here.Client.Services.Delete(s.w.Context(), connect.NewRequest(&varvev1.DeleteServiceRequest{Ref: ref}))
	s.Must(err)
	s.Must(s.w.settle(s.w.Context(), s.w.here))
}
