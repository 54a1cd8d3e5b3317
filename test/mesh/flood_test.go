package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	flood       = flag.Duration("flood", time.Second, "for how long hostile clusters go on after all of them were named")
	connections = flag.Int("connections", 80, "how many connections a hostile cluster opens at once")
)

// tells is a cluster that sends messages made by a function. The function gets the message's number, and
// returns nil to end the stream.
type tells func(n int) (*varvev1.FollowClusterResponse, error)

func (t tells) Follow(ctx context.Context, _ *connect.Request[varvev1.FollowClusterRequest], stream *connect.ServerStream[varvev1.FollowClusterResponse]) error {
	for n := 0; ctx.Err() == nil; n++ {
		m, err := t(n)
		if err != nil {
			return err
		}
		if m.Changed.Chain == nil {
			m.Changed.Chain = slices.Repeat([]byte{1}, 32)
		}
		if m.Begins = n == 0; stream.Send(m) != nil {
			break
		}
	}
	return ctx.Err()
}

// crowd returns endpoints of a cluster, each with its own labels.
func crowd(number, from, count int) *eventpb.ClusterChanged {
	c := &eventpb.ClusterChanged{Revision: 1 + uint64(from), Nodes: []*eventpb.RemoteNode{{
		Name: "node", TunnelAddresses: [][]byte{{198, 18, byte(number), 1}}, EndpointCidrs: []string{fmt.Sprintf("10.%d.0.0/16", 100+number)},
	}}}
	for i := range count {
		n := from + i
		c.Identities = append(c.Identities, &eventpb.LabelSet{Labels: []string{
			fmt.Sprintf("k8s:app=app-%d", n), "k8s:io.cilium.k8s.policy.cluster=" + simulatedName(number), "k8s:io.kubernetes.pod.namespace=default",
		}})
		c.Endpoints = append(c.Endpoints, &eventpb.RemoteEndpoint{
			Ref: &eventpb.EndpointRef{Namespace: "default", Name: fmt.Sprintf("pod-%d", i)}, Node: "node", Identity: uint32(i),
			Addresses: [][]byte{{10, byte(100 + number), byte(i >> 8), byte(i)}}, Revision: 1,
		})
	}
	return c
}

// floods are the messages of hostile clusters, with a part of the reported problem. "" means that a report is
// not required.
var floods = []struct {
	problem string
	says    func(number int) tells
}{
	{"", func(number int) tells { // always new labels; on a slow machine this may be too slow for a report
		return func(n int) (*varvev1.FollowClusterResponse, error) {
			return &varvev1.FollowClusterResponse{Changed: crowd(number, n*1000, 1000), Complete: n == 0}, nil
		}
	}},
	{"of memory", func(int) tells { // the first message never ends
		return func(n int) (*varvev1.FollowClusterResponse, error) {
			c := &eventpb.ClusterChanged{Revision: 1}
			for i := range 100 {
				c.Endpoints = append(c.Endpoints, &eventpb.RemoteEndpoint{Ref: &eventpb.EndpointRef{Name: fmt.Sprint(n, " ", i, strings.Repeat("x", 5000))}})
			}
			c.Identities = []*eventpb.LabelSet{{}}
			return &varvev1.FollowClusterResponse{Changed: c}, nil
		}
	}},
	{"went back from revision 7", func(int) tells {
		return func(n int) (*varvev1.FollowClusterResponse, error) {
			return &varvev1.FollowClusterResponse{Changed: &eventpb.ClusterChanged{Revision: 7 - uint64(n)}, Complete: true}, nil
		}
	}},
	{"more than 1000 objects a second", func(number int) tells { // sends everything again, without a pause
		return func(int) (*varvev1.FollowClusterResponse, error) {
			return &varvev1.FollowClusterResponse{Changed: crowd(number, 0, 1), Complete: true}, nil
		}
	}},
	{"10001 exported services", func(int) tells {
		c := &eventpb.ClusterChanged{Revision: 1, Chain: slices.Repeat([]byte{1}, 32)}
		for i := range 10_001 {
			c.Exports = append(c.Exports, &eventpb.ServiceExport{SinceUnixNs: 1, Service: &eventpb.ServiceSet{
				Ref: &eventpb.ServiceRef{Namespace: "default", Name: fmt.Sprintf("service-%d", i)}, Type: eventpb.ServiceType_CLUSTER_IP, Ipv4FromPool: true,
				Ports: []*eventpb.ServicePort{{Protocol: 6, Port: 80}},
			}})
		}
		return func(n int) (*varvev1.FollowClusterResponse, error) {
			return &varvev1.FollowClusterResponse{Changed: c, Complete: n == 0}, nil
		}
	}},
	{"is in no order", func(int) tells {
		return func(int) (*varvev1.FollowClusterResponse, error) {
			return nil, connect.NewError(connect.CodeInternal, errors.New("is in no order"+strings.Repeat(" at all", 10_000)))
		}
	}},
}

// harass lets a hostile cluster open as many connections to a machine as it can, and send as much as it can.
func harass(ctx context.Context, hostile *port.Port, m *testcluster.Machine, authority []byte) {
	var running sync.WaitGroup
	defer running.Wait()
	for range *connections {
		running.Go(func() {
			for ; ctx.Err() == nil; <-time.After(time.Second) {
				var c *tls.Conn
				err := m.NS.Do(func() (err error) {
					c, err = hostile.DialCluster(ctx, net.JoinHostPort(m.Addr.String(), port.Default), authority)
					return err
				})
				if err != nil {
					continue
				}
				stop := context.AfterFunc(ctx, func() { c.Close() })
				client := varvev1connect.NewExportServiceClient(port.Client(c), "https://cluster")
				stream, err := client.Follow(ctx, connect.NewRequest(&varvev1.FollowClusterRequest{Revision: 1 << 60}))
				if err == nil {
					stream.Receive()
				}
				_, _ = io.Copy(io.Discard, c) // keeps the connection until the machine closes it
				stop()
				c.Close()
			}
		})
	}
}

// Hostile clusters flood one with messages and connections. Each must be reported. Meanwhile an honest
// cluster must be served, and the agent must not need much memory or processor time for long.
func TestFloods(t *testing.T) {
	t.Parallel()
	w := newMeshClusters(t)
	hub, friend := w.AddMachine("hub"), w.found("friend", 9)
	// With small maps, a flood soon exceeds its share.
	w.Start(hub, append(flags(hub, 8), "--bpf-map-max", "ipcache=32768,backends=32768")...)
	w.connect(friend, hub)
	described, err := hub.Client.Mesh.Describe(t.Context(), connect.NewRequest(&varvev1.DescribeClusterRequest{}))
	w.Must(err)
	_, before, _ := cost(t, hub)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(cancel)
	var hostile *port.Port
	for i, f := range floods {
		p, connected := w.peer(hub, i, f.says(i))
		w.add(hub, connected)
		hostile = cmp.Or(hostile, p)
	}
	for i, f := range floods {
		w.Eventually(fmt.Sprintf("%q of cluster %d", f.problem, i), func(ctx context.Context) error {
			s, err := hub.Client.Mesh.Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
			if err != nil {
				return err
			}
			for _, x := range s.Msg.Clusters {
				if x.Name == simulatedName(i) && !strings.Contains(strings.Join(x.Problems, "\n"), f.problem) {
					return fmt.Errorf("it is %s: %.300q", x.State, x.Problems)
				}
			}
			return nil
		})
	}
	// Not earlier: the handshakes leave this process no time to send large messages.
	running.Go(func() { harass(ctx, hostile, hub, described.Msg.Authority) })
	busy, _, _ := cost(t, hub)
	largest, news, began := 0.0, 0, time.Now()
	for ; news < 3 || time.Since(began) < *flood; news++ {
		w.run(friend, fmt.Sprintf("new-%d", news), "web")
		w.Eventually("news of the honest cluster", func(ctx context.Context) error {
			s, err := hub.Client.Mesh.Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
			if err == nil && !slices.ContainsFunc(s.Msg.Clusters, func(x *varvev1.OtherCluster) bool { return x.Name == "friend" && x.Endpoints > uint32(news) }) {
				err = fmt.Errorf("the status is %v", s.Msg)
			}
			return err
		})
		_, now, _ := cost(t, hub)
		largest = max(largest, now)
	}
	after, _, _ := cost(t, hub)
	t.Logf("memory %.0f MiB before, %.0f at most; %.2f cores; %d times the honest cluster was heard in %s", before, largest, (after-busy).Seconds()/time.Since(began).Seconds(), news, time.Since(began))
	if largest > 1024 {
		t.Errorf("the agent has %.0f MiB", largest)
	}
	for i := range floods {
		w.Varve(hub, "clustermesh", "disconnect", simulatedName(i))
	}
	w.state(hub, "friend", "well")
	w.Ready(hub)
}
