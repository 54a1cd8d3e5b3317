package bpf

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/bpf/record"
)

// An accelerated socket keeps the program that it got first, with the old maps. A policy in the new maps must
// stop its connection all the same.
func TestResizeUnderAcceleration(t *testing.T) {
	onFastNode(t, abi.AcceleratedAlways, func(n *fastNode) {
		client, server := n.connect(t, "tcp", n.b.v4, n.pods[1])
		speak(t, client, server)
		larger, err := Load(Options{PinDir: filepath.Dir(n.o.dir), MapSizes: map[string]uint32{"policy": 2 * n.o.Policy.MaxEntries()}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = larger.Close() })
		old := n.o
		n.o = larger
		do(t, n.ns, func() error {
			return errors.Join(n.o.ReplaceMaps(t.Context()), n.o.Attach(int(n.a.ifindex)), n.o.Attach(int(n.b.ifindex)), n.o.RetireMaps(t.Context()))
		})
		var row abi.EndpointValue
		if err := old.Endpoints.Lookup(abi.EndpointKey{Ifindex: n.b.ifindex}, &row); err != nil || row.Ingress != (abi.PolicyRef{Flags: abi.PolicyEnforced}) {
			t.Errorf("the old map has the policy %+v, %v; want one that allows nothing", row.Ingress, err)
		}
		if left, _ := filepath.Glob(n.o.mapPin("*" + pins.OldMark + "*")); len(left) > 0 {
			t.Errorf("old maps are still pinned: %v", left)
		}
		speak(t, client, server)
		speak(t, server, client)

		n.enforce(&n.b, abi.Ingress)
		_, err = client.Write([]byte("x"))
		if err := errors.Join(err, server.SetReadDeadline(time.Now().Add(silence))); err != nil {
			t.Fatal(err)
		}
		if _, err := server.Read(make([]byte, 1)); !os.IsTimeout(err) {
			t.Errorf("policy denies the connection, and reading gives %v", err)
		}
	})
}

// A mistake in a setting must not end connections.
func TestResizeKeepsConnections(t *testing.T) {
	for expires, want := range map[uint32]error{math.MaxInt32: ErrTooSmall, 1: nil} {
		t.Run(fmt.Sprint(expires), func(t *testing.T) {
			o := load(t, smallSizes())
			for i := range byte(20) {
				k := record.Key4(&abi.CT4Key{Protocol: i})
				if err := errors.Join(o.CT4.Put(k.Bytes(), abi.CTValue{ExpiresSeconds: expires}), o.Maps()["nat"].Put(abi.NATKey{Protocol: i}, record.LinkTo(k))); err != nil {
					t.Fatal(err)
				}
			}
			for _, name := range []string{"ct4", "nat"} {
				smaller, err := Load(Options{PinDir: filepath.Dir(o.dir), MapSizes: map[string]uint32{name: 10}})
				if err != nil {
					t.Fatal(err)
				}
				defer smaller.Close()
				if err := smaller.ReplaceMaps(t.Context()); !errors.Is(err, want) {
					t.Errorf("a small %s for records that expire at %d: error %v, want %v", name, expires, err, want)
				}
			}
		})
	}
}
