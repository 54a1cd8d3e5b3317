package endpoint

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/varve-net/varve/fsm"
)

func TestLostEndpointsGiveTheirAddressesBack(t *testing.T) {
	n := newNode(t)
	attached := func(name string) Spec {
		s := request(name)
		s.Attachment = Attachment{"varve", name, "eth0"}
		return s
	}
	cases := []struct {
		spec                       Spec
		namespace, link, remaining bool
	}{
		{attached("lost"), false, false, false},
		{attached("invisible"), false, true, true},
		{attached("running"), true, false, true},
		{request("manual"), false, false, true},
	}
	for _, c := range cases {
		c.spec.Netns = filepath.Join(t.TempDir(), "netns")
		if err := os.Symlink(ownNetns, c.spec.Netns); err != nil {
			t.Fatal(err)
		}
		n.add(t, c.spec)
	}
	for _, c := range cases {
		ep, _ := n.log.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: c.spec.Ref.Name})
		if !c.link {
			delete(n.links.have, ep.HostInterface)
		}
		if !c.namespace {
			if err := os.Remove(ep.Netns); err != nil {
				t.Fatal(err)
			}
		}
	}
	n.restart()
	next := attached("next")
	next.Addresses = addrs("10.9.0.2")
	n.add(t, next)
	for _, c := range cases {
		if _, ok := n.log.View().Endpoint(fsm.EndpointRef{Namespace: "default", Name: c.spec.Ref.Name}); ok != c.remaining {
			t.Errorf("%s remains: %t", c.spec.Ref.Name, ok)
		}
	}
}
