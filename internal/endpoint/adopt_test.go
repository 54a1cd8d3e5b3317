package endpoint

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/testkit/testlog"
)

// Adoption checks the interface that somebody else made, records the endpoint, and only
// then applies policy. It never removes the interface. The endpoint is deleted when its
// container ends.
func TestAdopt(t *testing.T) {
	n := newNode(t)
	netns := filepath.Join(t.TempDir(), "netns")
	if err := os.WriteFile(netns, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	req := request("web")
	req.Netns, req.Adopt, req.RecordOnly = netns, true, true
	ep, created := n.add(t, req)
	req.RecordOnly = false
	if !created || !ep.Adopted || ep.HostInterface != "veth1" || ep.IPv4.String() != "172.17.0.2" || ep.IPv6.IsValid() || ep.MAC != [6]byte{2, 1} {
		t.Errorf("created %t, %+v", created, ep)
	}
	if _, created := n.add(t, req); created {
		t.Error("adopted twice")
	}
	if d := cmp.Diff([]string{"find", "ensure", "ensure", "activate"}, n.links.calls); d != "" {
		t.Error(d)
	}
	elsewhere := req
	elsewhere.ContainerInterface = "eth7"
	if _, _, err := n.eps.Add(t.Context(), testlog.Actor, elsewhere); !errors.Is(err, ErrExists) {
		t.Errorf("a second adoption took the interface of an endpoint: %v", err)
	}
	second := request("other")
	second.Adopt = true
	if _, _, err := n.eps.Add(t.Context(), testlog.Actor, second); !errors.Is(err, ErrRefused) {
		t.Errorf("one interface is adopted as two endpoints: %v", err)
	}
	sized := request("sized")
	sized.Adopt, sized.MTU = true, 1400
	if _, _, err := n.eps.Add(t.Context(), testlog.Actor, sized); !errors.Is(err, ErrInvalid) {
		t.Errorf("an MTU for an adopted interface: %v", err)
	}

	n.links.calls = nil
	if deleted, err := n.eps.Delete(t.Context(), testlog.Actor, ep.Ref); err != nil || !deleted {
		t.Errorf("deleted %t, %v", deleted, err)
	}
	n.add(t, req)
	if err := os.Remove(netns); err != nil {
		t.Fatal(err)
	}
	if err := n.eps.DeleteGone(t.Context()); err != nil {
		t.Error(err)
	}
	if _, ok := n.log.View().Endpoint(ep.Ref); ok {
		t.Error("the endpoint exists longer than its container")
	}
	if d := cmp.Diff([]string{"release", "find", "ensure", "activate", "release"}, n.links.calls); d != "" {
		t.Error(d)
	}
}

// A namespace that cannot be looked at may still have its container, which would lose its policy.
func TestAnUnreadableNamespaceKeepsItsEndpoint(t *testing.T) {
	n := newNode(t)
	req := request("web")
	other := req
	req.Netns = filepath.Join(t.TempDir(), "netns")
	req.Adopt, other.Adopt = true, true
	if err := os.WriteFile(req.Netns, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	ep, _ := n.add(t, req)
	if err := errors.Join(os.Remove(req.Netns), os.Symlink("netns", req.Netns)); err != nil { // stat fails with ELOOP
		t.Fatal(err)
	}
	if err := n.eps.DeleteGone(t.Context()); err != nil {
		t.Error(err)
	}
	if _, ok := n.log.View().Endpoint(ep.Ref); !ok {
		t.Error("the endpoint was deleted")
	}
	if _, _, err := n.eps.Add(t.Context(), testlog.Actor, other); !errors.Is(err, ErrExists) {
		t.Errorf("another container took the name: %v", err)
	}
}
