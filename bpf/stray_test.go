package bpf

import (
	"testing"

	"github.com/varve-net/varve/bpf/abi"
)

// TestSequenceNumbers runs segments through a flow whose client has sent up to 1,000, and whose
// server up to 5,000. Only the last one may end it.
func TestSequenceNumbers(t *testing.T) {
	w := newTestbed(t, smallSizes())
	const client, server, far = false, true, 1 << 30
	type segment struct {
		reply     bool
		flags     uint8
		seq, acks uint32
		data      int
	}
	handshake := []segment{{client, syn, 999, 0, 0}, {server, syn | ack, 4999, 1000, 0}, {client, ack, 1000, 5000, 0}}
	for name, segments := range map[string][]segment{
		"only the exact RST": {{client, rst, 999, 0, 0}, {client, rst, 1001, 0, 0},
			{client, rst, 0, 0, 0}, {client, rst, 1000 + 65536, 0, 0}, {client, rst, 1000, 0, 0}},
		"FIN without ACK": {
			{server, fin | ack, 5000, 1000, 0}, {client, fin, 1000, 0, 0}, {client, fin | ack, 999, 5000, 0}, {client, fin | ack, 1000, 5001, 0},
		},
		"FIN with data": {{client, fin | ack, 1000, 5000, 300}, {server, fin | ack, 5000, 1301, 1}},
		"RST at a FIN":  {{client, fin | ack, 1000, 5000, 0}, {client, rst, 1000, 0, 0}},
		"stray data":    {{client, ack, 90_000, 5000, 500}, {client, rst, 90_500, 0, 0}, {client, rst, 1000, 0, 0}},
		"keep-alive":    {{client, ack, 999, 5000, 0}, {client, rst, 999, 0, 0}, {client, rst, 1000, 0, 0}},
		"loss before a FIN": {
			{server, fin | ack, 5000, 1000, 0}, {client, fin | ack, 1100, 5001, 0}, {server, ack, 5001, 1000, 0},
			{client, ack, 1000, 5001, 100}, {server, ack, 5001, 1101, 0},
		},
		"loss before a RST":  {{client, ack, 9000, 5000, 500}, {client, ack, 9500, 5000, 500}, {client, rst, 10_000, 0, 0}},
		"loss behind us":     {{client, ack, 1000, 5000, 100}, {server, ack, 5000, 1000, 1}, {client, rst, 1000, 0, 0}},
		"unseen data":        {{client, ack, far, 5000, 1}, {server, ack, 5000, far + 1, 0}, {client, rst, far + 1, 0, 0}},
		"RST to another SYN": {{client, syn, far, 0, 0}, {server, rst | ack, 0, far, 0}, {server, rst | ack, 0, far + 1, 0}},
		"numbers wrap": {
			{client, syn, 1<<32 - 10, 0, 0}, {server, syn | ack, far, 1<<32 - 9, 0}, {client, ack, 1<<32 - 9, far + 1, 20},
			{client, rst, 1000, 0, 0}, {client, rst, 11, 0, 0},
		},
	} {
		for form, edit := range map[string]func(f *frame) []frame{
			"plain": nil,
			"options": func(f *frame) []frame {
				f.options = []byte{1, 1, 1, 1}
				if f.src.Is6() {
					f.next, f.options = hopByHop, ext(tcp)
				}
				return nil
			},
			"fragments of a RST": func(f *frame) []frame {
				stray := *f
				stray.flags, stray.payload = rst, make([]byte, 100)
				return stray.split(uint16(f.seq), 0, 64)
			},
		} {
			t.Run(name+"/"+form, func(t *testing.T) {
				families(t, func(t *testing.T, v family) {
					w.forget()
					all := append(handshake[:len(handshake):len(handshake)], segments...)
					for i, s := range all {
						from, f := w.a, v.out(w.a, v.of(w.b), tcp, 40000, 80, s.flags)
						if s.reply {
							from, f = w.b, v.out(w.b, v.of(w.a), tcp, 80, 40000, s.flags)
						}
						f.seq, f.acks, f.payload = s.seq, s.acks, make([]byte, s.data)
						var before []frame
						if edit != nil {
							before = edit(&f)
						}
						if i == len(handshake) {
							for _, part := range before {
								w.from(from, part).accepted(t, redirected, abi.Egress, abi.Ingress)
							}
						}
						f.padding = 6
						w.from(from, f).accepted(t, redirected, abi.Egress, abi.Ingress)
						if left := w.lifetime(); i > 0 && left < 1000 != (i == len(all)-1) {
							t.Fatalf("after %+v, %d s are left", s, left)
						}
					}
				})
			})
		}
	}
}

// A SYN from the server's side is judged for itself. It replaces the flow only if the client accepts it.
func TestStraySynFromTheServer(t *testing.T) {
	w := newTestbed(t, smallSizes())
	families(t, func(t *testing.T, v family) {
		w.forget()
		run := func(from, to pod, flags uint8, seq, acks uint32) result {
			f := v.out(from, v.of(to), tcp, 80, 80, flags)
			f.seq, f.acks = seq, acks
			return w.from(from, f)
		}
		run(w.a, w.b, syn, 999, 0)
		run(w.b, w.a, syn|ack, 4999, 1000)
		run(w.a, w.b, ack, 1000, 5000)
		origin := w.flow().Flags & abi.CTOrigin
		w.enforce(&w.b, abi.Egress)
		run(w.b, w.a, syn, 70_000, 0).refused(t, abi.PolicyDefaultDeny, abi.Egress)
		w.enforce(&w.b, abi.Egress, allow(abi.ClassPod, tcp, 80))
		run(w.b, w.a, syn, 70_000, 0).accepted(t, redirected, abi.Egress, abi.Ingress)
		if f := w.flow(); f.Flags&abi.CTOrigin != origin || w.lifetime() < 1000 {
			t.Errorf("a SYN has replaced the flow: %+v", f)
		}
		run(w.a, w.b, syn|ack, 90_000, 70_001).accepted(t, redirected, abi.Egress, abi.Ingress)
		run(w.b, w.a, ack, 70_001, 90_001).accepted(t, redirected, abi.Egress, abi.Ingress)
		if f := w.flow(); f.Flags&abi.CTOrigin == origin {
			t.Errorf("the new connection has the verdict of the old one: %+v", f)
		}
	})
}
