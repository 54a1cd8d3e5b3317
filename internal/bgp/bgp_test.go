//go:build linux

package bgp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/projections"
)

// fakeSpeaker keeps the routes of the updates that it gets.
type fakeSpeaker struct {
	mu    sync.Mutex
	table speakerlink.Table
}

func (f *fakeSpeaker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var u speakerlink.Update
	json.NewDecoder(r.Body).Decode(&u)
	f.table.Apply(u)
	json.NewEncoder(w).Encode(speakerlink.Status{Updated: true, Digest: f.table.Digest(), Sessions: make([]speakerlink.SessionStatus, 1)})
}

func (f *fakeSpeaker) prefixes() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []string
	for _, r := range f.table.Routes() {
		all = append(all, r.Prefix.Addr().String())
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

const peering = `
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: all},
 spec: {bgpInstances: [{name: i, localASN: 1, peers: [{name: p, peerAddress: 192.0.2.9, peerConfigRef: {name: c}}]}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPPeerConfig, metadata: {name: c},
 spec: {families: [{afi: ipv4, safi: unicast, advertisements: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPAdvertisement, metadata: {name: a},
 spec: {advertisements: [{advertisementType: Service, selector: {}, service: {addresses: [ExternalIP]}}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {clusterIP: 10.96.0.1, externalIPs: [%s], ports: [{port: 80}]}}`

func TestRoutesComeAfterTheKernelAndGoBeforeIt(t *testing.T) {
	dir, err := os.MkdirTemp("", "bgp") // short, for the path of a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	folder, speaker := speakerlink.Folder(dir), new(fakeSpeaker)
	l, err := net.Listen("unix", folder.Socket())
	if err = errors.Join(err, folder.Want()); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: speaker}
	go server.Serve(l)
	defer server.Close()

	state := fsm.New("test")
	w := testevent.Writer{T: t, Cluster: "test", State: state}
	w.Node("n1", testevent.Node("n1", func(n *eventpb.NodeJoined) { n.Addresses = [][]byte{{192, 0, 2, 1}} }))
	var b *BGP
	var notServing error
	restart := func() {
		b = New(Config{Node: "n1", Folder: folder, Serving: func() error { return notServing }, Logger: slog.New(slog.DiscardHandler)})
		b.patience = 1 << 50
	}
	want := func(when, prefixes string) {
		t.Helper()
		if got := speaker.prefixes(); got != prefixes {
			t.Fatalf("%s the speaker has %q, want %q", when, got, prefixes)
		}
	}
	update := func() {
		if err := b.update(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	// round gives the service some addresses, and says what the speaker must have before and after the kernel changes.
	round := func(addresses, before, after string) {
		t.Helper()
		m, err := servicespec.Parse("test", fmt.Appendf(nil, peering, addresses))
		if err != nil {
			t.Fatal(err)
		}
		for _, set := range m.Edge {
			w.Admin(&eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
		}
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: m.Services[0]}})
		b.Prepare(t.Context(), state.View())
		want("before the kernel changes", before)
		update()
		want("while the kernel changes", before)
		b.Follow(t.Context(), component.Enforced{Tables: new(projections.Tables)})
		update()
		want("after the kernel has changed", after)
	}
	restart()
	round("10.0.0.1, 10.0.0.2", "", "10.0.0.1 10.0.0.2")
	round("10.0.0.2, 10.0.0.3", "10.0.0.2", "10.0.0.2 10.0.0.3")
	restart()
	round("10.0.0.3, 10.0.0.4", "10.0.0.3", "10.0.0.3 10.0.0.4")
	notServing = errors.New("a program is not attached")
	round("10.0.0.4, 10.0.0.5", "10.0.0.4", "10.0.0.4")
	notServing = nil
	update()
	want("when the programs work", "10.0.0.4 10.0.0.5")
}
