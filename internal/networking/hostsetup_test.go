//go:build linux

package networking

import (
	"context"
	"net/netip"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

type kernel struct {
	limitsKernel
	specs []dataplane.NodeSpec
}

func (k *kernel) SetupNode(_ context.Context, s dataplane.NodeSpec) error {
	k.specs = append(k.specs, s)
	return nil
}
func (*kernel) SetAlwaysOpenPorts(_, _ uint16) error { return nil }
func (*kernel) EmptyChains() ([]string, int, error)  { return nil, 0, nil }

func (*kernel) CheckShared(context.Context, dataplane.NodeSpec) ([]datapath.Drift, error) {
	return nil, nil
}

func TestTheHostIsSetUpAgainOnlyForANewRange(t *testing.T) {
	l, facts := testlog.Open(t)
	k := new(kernel)
	h, err := OpenHost(t.Context(), HostConfig{
		Node: testlog.Node, IPv4Range: netip.MustParsePrefix("10.9.0.0/24"), IPv4Masquerade: true, Kernel: k,
	}, l.View())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := facts.Append(t.Context(), testlog.Actor, testlog.Joined(2)); err != nil {
		t.Fatal(err)
	}
	h.Follow(t.Context(), component.Enforced{View: l.View()})
	author := self.Author{Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, Log: l}
	_, err = author.AsNode(t.Context(), &eventpb.Event{
		Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: testlog.Node}},
	})
	if err != nil {
		t.Fatal(err)
	}
	h.Follow(t.Context(), component.Enforced{View: l.View()})
	rangeAdded := len(k.specs) == 2 && len(k.specs[0].Ranges) == 1 && len(k.specs[1].Ranges) == 2
	if !rangeAdded || len(k.specs[1].Masquerade[0].From) != 2 {
		t.Errorf("set up with %+v", k.specs)
	}
}
