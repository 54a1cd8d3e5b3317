//go:build linux

package networking

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

type sockopsKernel struct {
	containers []dataplane.AcceleratedContainer
	state      datapath.Acceleration
	cgroup     error
}

func (k *sockopsKernel) Acceleration() (datapath.Acceleration, error) { return k.state, nil }
func (k *sockopsKernel) CheckCgroup(string, []string) error           { return k.cgroup }

func (k *sockopsKernel) Accelerate(c []dataplane.AcceleratedContainer, _ string) error {
	k.containers = c
	return nil
}
func (*sockopsKernel) WakeReceivers() error       { return nil }
func (*sockopsKernel) ClassifyExecutables() error { return nil }
func (*sockopsKernel) PathsTaken() (paths [abi.PathMax]abi.CounterValue, _ error) {
	paths[abi.PathSocket].Bytes = 20 << 20
	return paths, nil
}

func TestWhichContainersAreAccelerated(t *testing.T) {
	l, facts := testlog.Open(t)
	interfaces := map[uint32]int{}
	for i, setting := range []eventpb.SockOps{
		eventpb.SockOps_SOCK_OPS_AS_NODE, eventpb.SockOps_SOCK_OPS_DISABLED, eventpb.SockOps_SOCK_OPS_ALWAYS,
	} {
		ref := fsm.EndpointRef{Namespace: "default", Name: fmt.Sprint("c", i)}
		if _, err := facts.Append(t.Context(), testlog.Actor,
			&eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
				Ref:         &eventpb.EndpointRef{Namespace: ref.Namespace, Name: ref.Name},
				Incarnation: 1, Node: testlog.Node, Mac: []byte{2, 0, 0, 0, 0, 1}, SockOps: setting,
			}}}); err != nil {
			t.Fatal(err)
		}
		e, _ := l.View().Endpoint(ref)
		interfaces[e.ID] = i
	}
	for want, c := range map[string]SockopsConfig{
		"containers: 1; from socket to socket: 20 MiB": {},
		"containers: 2;":         {Enabled: true},
		"--datapath-mode ipvlan": {IPVLAN: true},
	} {
		c.Node, c.Kernel, c.Logger = testlog.Node, new(sockopsKernel), slog.New(slog.DiscardHandler)
		var parts component.Set
		parts.Add(NewSockops(c))
		parts.Follow(t.Context(), component.Enforced{View: l.View(), Interfaces: interfaces})
		if got := fmt.Sprint(parts.Checks()[0].Run(t.Context())); !strings.Contains(got, want) {
			t.Errorf("the check says %q, want %q", got, want)
		}
	}
}

func TestStatusSaysWhyItCannotAct(t *testing.T) {
	fault := errors.New("a fault")
	for want, k := range map[string]*sockopsKernel{
		"1 containers with a bandwidth limit":                             {},
		"some containers cannot send data from socket to socket: a fault": {cgroup: fault},
		"2 sockets of programs that can call splice":                      {state: datapath.Acceleration{Splice: fault, SpliceSockets: 2}},
		"3 sockets that block (in this kernel, a fault":                   {state: datapath.Acceleration{Blocking: fault, BlockingSockets: 3}},
		"5 programs with epoll and ioctl":                                 {state: datapath.Acceleration{FIONREAD: fault, CountingPrograms: 5}},
		"4 programs that could not be read":                               {state: datapath.Acceleration{Splice: fault, UnreadPrograms: 4}},
	} {
		s := &sockOps{SockopsConfig: SockopsConfig{Kernel: k}, namespaces: []string{"web"}, limited: 1}
		if got := fmt.Sprint(s.check(t.Context())); !strings.Contains(got, want) {
			t.Errorf("the check says %q, want %q", got, want)
		}
	}
}
