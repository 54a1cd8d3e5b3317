//go:build apiserver

package linux

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// varveNetwork has an agent on each node.
type varveNetwork struct {
	*cluster
	mode mode
}

func newVarve(t *testing.T, m mode, conversations []*conversation) *cluster {
	test, cgroups := testcluster.Test{TB: t}, map[int]*testns.Cgroup{}
	for n := 1; n <= joiningNode; n++ {
		cgroups[n] = test.NewCgroup()
	}
	c := newCluster(t, conversations)
	c.network, c.cgroups, c.Settings = varveNetwork{c, m}, cgroups, testcluster.BusyMachine
	return c
}

func (v varveNetwork) startNode(n int) {
	flags := []string{"--cluster-pool-ipv4-cidr=10.8.0.0/16", "--cluster-pool-ipv6-cidr=fd00:8::/48"}
	if n > 1 {
		flags = v.Invitation(v.nodes[0], fmt.Sprint("--voter=", n < dyingNode))
	}
	if v.mode.filters {
		v.Exec(v.nodes[n-1].NS, "nft", "table inet own { chain early { type filter hook prerouting priority raw; tcp dport 23 drop; }; }")
	}
	own := []string{"--cgroup-root", v.cgroups[n].Path(), "--ipv4-range", podRange(n, 0).String(), "--ipv6-range", podRange(n, 1).String()}
	v.Start(v.nodes[n-1], slices.Concat(flags, own, v.mode.flags())...)
}

// endNode leaves the node in the log.
func (v varveNetwork) endNode(n int) { v.nodes[n-1].Agent.Kill() }

// The agent makes its routes again.
func (varveNetwork) linkIsUp(int) {}

func (v varveNetwork) awaitAddress(n int, a netip.Addr, has bool) {
	v.Eventually(fmt.Sprint("the host ports of node ", n, " at ", a), func(ctx context.Context) error {
		list, err := v.nodes[n-1].Varve(ctx, "bpf", "lb", "list")
		if err == nil && strings.Contains(list, netip.AddrPortFrom(a, signPort).String()) != has {
			err = fmt.Errorf("that it has them should be %t", has)
		}
		return err
	})
}

// loseControl closes the port of the log on all nodes.
func (v varveNetwork) loseControl() {
	for _, m := range v.nodes {
		v.Exec(m.NS, "nft", "table inet cut { chain input { type filter hook input priority -10; tcp dport 4747 drop; }; }")
	}
}

func (v varveNetwork) addPod(at place, ports []published) {
	request := &varvev1.AddEndpointRequest{
		Name: at.String(), Netns: v.spaces[at].Path(), Addresses: []string{at.addr(0).String(), at.addr(1).String()},
	}
	for _, p := range ports {
		port := &varvev1.HostPort{Protocol: p.protocol, Port: uint32(p.port), ContainerPort: uint32(p.podPort)}
		request.HostPorts = append(request.HostPorts, port)
	}
	_, err := v.nodes[at.node-1].Client.Endpoints.Add(v.Context(), connect.NewRequest(request))
	v.Must(err)
}

func (v varveNetwork) deletePod(at place) {
	v.Varve(v.nodes[at.node-1], "endpoint", "delete", at.String())
}

func (v varveNetwork) setServices(apply, remove []service) {
	for some := range slices.Chunk(apply, 100) {
		var manifests []string
		for _, s := range some {
			manifests = append(manifests, s.manifest(), s.slice())
		}
		v.Apply(v.nodes[0], "service", strings.Join(manifests, "\n---\n"))
	}
	if len(remove) > 0 {
		command := []string{"service", "delete"}
		for _, s := range remove {
			command = append(command, s.name())
		}
		v.Varve(v.nodes[0], command...)
	}
	newest := v.Ready(v.nodes[0]).GetRevision()
	last := v.nodes[joiningNode-1]
	if last.Agent == nil {
		last = v.nodes[dyingNode-1]
	}
	for _, m := range []*testcluster.Machine{v.nodes[1], last} {
		v.Eventually(m.Name+" has the Services", func(ctx context.Context) error {
			status, err := m.Status(ctx)
			if err == nil && status.GetAppliedRevision() < newest {
				err = fmt.Errorf("it has revision %d of %d", status.GetAppliedRevision(), newest)
			}
			return err
		})
	}
}
