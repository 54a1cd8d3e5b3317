package endpoint

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

func publishing(name string, ports ...fsm.HostPort) Spec {
	spec := request(name)
	spec.HostPorts = ports
	return spec
}

func TestHostPortsWaitForTheUpgrade(t *testing.T) {
	n := newNode(t)
	port := fsm.HostPort{Protocol: 6, Port: 8080, ContainerPort: 80}
	_, _, err := n.eps.Add(t.Context(), testlog.Actor, publishing("by-hand", port))
	if err == nil || !strings.Contains(err.Error(), "the upgrade is not finished") {
		t.Errorf("an endpoint without a runtime: %v, want a refusal", err)
	}
	pod := publishing("pod", port)
	pod.Attachment = Attachment{Network: "varve", ContainerID: "first", Interface: "eth0"}
	for range 2 {
		if e, _ := n.add(t, pod); len(e.HostPorts) > 0 || !n.eps.LacksHostPorts(e.Ref) {
			t.Errorf("the pod has the host ports %v, want none and a report", e.HostPorts)
		}
	}

	finish := upgrade.Finish(n.log.View(), "")
	finish.Stream, finish.Actor = "cluster/upgrade", &eventpb.Actor{Name: testlog.Actor, Role: eventpb.Role_ROLE_ADMIN}
	finish.Origin = &eventpb.Origin{Cluster: testlog.Cluster, Node: testlog.Node}
	if results, err := n.log.Append(t.Context(), finish); err != nil || results[0].Reason != "" {
		t.Fatal(results, err)
	}
	pod.Attachment.ContainerID = "second"
	if e, _ := n.add(t, pod); !slices.Equal(e.HostPorts, pod.HostPorts) || n.eps.LacksHostPorts(e.Ref) {
		t.Errorf("after the upgrade, the pod has the host ports %v, want %v and no report", e.HostPorts, pod.HostPorts)
	}
	n.add(t, publishing("by-hand", port))
	if _, _, err := n.eps.Add(t.Context(), testlog.Actor, publishing("by-hand")); !errors.Is(err, ErrExists) {
		t.Errorf("other host ports for an endpoint that exists: %v, want %v", err, ErrExists)
	}
}
