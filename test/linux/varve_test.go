//go:build apiserver

package linux

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// varveNetwork has an agent on each node.
type varveNetwork struct{ *cluster }

func newVarve(t *testing.T, m mode, conversations []*conversation) *cluster {
	test := testcluster.Test{TB: t}
	cgroups := map[int]*testns.Cgroup{1: test.NewCgroup(), 2: test.NewCgroup()}
	c := newCluster(t, conversations)
	c.network, c.cgroups, c.Settings = varveNetwork{c}, cgroups, testcluster.BusyMachine
	flags := []string{"--cluster-pool-ipv4-cidr=10.8.0.0/16", "--cluster-pool-ipv6-cidr=fd00:8::/48"}
	for i, machine := range c.nodes {
		n := i + 1
		own := []string{"--cgroup-root", cgroups[n].Path(), "--ipv4-range", podRange(n, 0).String(), "--ipv6-range", podRange(n, 1).String()}
		c.Start(machine, slices.Concat(flags, own, m.flags())...)
		flags = c.Invitation(c.nodes[0])
	}
	return c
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
	v.Eventually("the second node has the Services", func(ctx context.Context) error {
		status, err := v.nodes[1].Status(ctx)
		if err == nil && status.GetAppliedRevision() < newest {
			err = fmt.Errorf("it has revision %d of %d", status.GetAppliedRevision(), newest)
		}
		return err
	})
}
