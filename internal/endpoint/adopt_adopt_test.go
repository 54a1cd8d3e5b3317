package endpoint

import (
	"fmt"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

// A container keeps its name if no other endpoint has it.
func TestNamesOfContainers(t *testing.T) {
	l, facts := testlog.Open(t)
	for i, name := range []string{"web", "web-n2", "proxy.eth1"} {
		_, err := facts.Append(t.Context(), testlog.Actor, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
			Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Incarnation: 1, Node: testlog.Node, Labels: map[string]string{"app": "web"},
			ServiceAccount: "default", Netns: "/run/netns/" + name, NetnsId: name, ContainerInterface: "eth0", HostInterface: fmt.Sprint("veth", i),
			Addresses: [][]byte{{172, 17, 0, byte(i + 2)}}, Mac: []byte{2, 0, 0, 0, 0, 1}, Adopted: true,
		}}})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ container, uid, face, want string }{
		{"db", "", "eth0", "db"},
		{"db", "", "eth1", "db.eth1"},
		{"proxy", "", "eth1", "proxy.eth1-n2"},
		{"web", "", "eth0", "web-n2-2"},
		{"web", "uid", "eth0", "web"},
	} {
		got := endpointFor(l.View(), "n2", Container{Name: c.container, PodUID: c.uid}, c.face)
		if want := (fsm.EndpointRef{Namespace: "default", Name: c.want}); got != want {
			t.Errorf("%s of %s: %s, want %s", c.face, c.container, got, want)
		}
	}
}
