package bpf

import (
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// An event says whether its packet opens a connection, or continues one.
func TestEventBits(t *testing.T) {
	const opens, continues = 1 << 8, 1 << 9
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.forget()
		w.policy(&w.a, abi.Egress, false)
		w.enforce(&w.b, abi.Ingress, allow(abi.ClassPod, tcp, 80))
		for _, c := range []struct {
			protocol, flags uint8
			want            uint16
		}{{tcp, syn, opens}, {tcp, syn | ack, continues}, {tcp, ack, continues}, {tcp, rst, continues}, {udp, 0, 0}} {
			r := w.from(w.a, v.out(w.a, v.of(w.b), c.protocol, 40000, 81, c.flags))
			r.refused(t, abi.PolicyDefaultDeny, abi.Ingress)
			if got := r.events[0].DSCP; got != c.want {
				t.Errorf("%+v: %#x", c, got)
			}
		}
	})
}
