//go:build linux

package doctor

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// A comment does not change what a rule of iptables-save does, and a further condition never makes it apply more.
func FuzzLegacyRule(f *testing.F) {
	f.Add(`-p tcp -m multiport ! --dports 22,4000:5000 -j DROP`, `a "b" -j ACCEPT`, uint16(4747))
	f.Add(`! -i eth+ -m conntrack --ctstate NEW,ESTABLISHED -g other`, `\`, uint16(53))
	f.Add(`-s 10.0.0.0/8 -j`, `!`, uint16(0))
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	f.Fuzz(func(t *testing.T, rule, comment string, port uint16) {
		if strings.HasPrefix(comment, "varve:") || strings.Contains(comment, "\n") {
			return
		}
		read := func(rule string) step {
			return legacyStep(word.FindAllString(rule, -1), FirewallPacket{Interface: "eth0", Index: 2, Protocol: unix.IPPROTO_TCP, Port: port})
		}
		want := read(rule)
		if got := read(`-m comment --comment "` + escape.Replace(comment) + `" ` + rule); got != want {
			t.Errorf("%q does %+v, and with the comment %q %+v", rule, want, comment, got)
		}
		if got := read(`-s 192.0.2.1/32 -m tcp ` + rule); got.applies > want.applies {
			t.Errorf("%q does %+v, and for one source %+v", rule, want, got)
		}
	})
}

// The match multiport finds a listed port, finds none outside its list, and says the opposite when it is inverted.
func FuzzMultiport(f *testing.F) {
	seed := make([]byte, 48) // --dports 22,4000:5000
	seed[0], seed[1], seed[33] = 1, 3, 1
	for i, port := range []uint16{22, 4000, 5000} {
		binary.NativeEndian.PutUint16(seed[2+2*i:], port)
	}
	f.Add(seed, uint16(22))
	f.Add(seed, uint16(4747))
	f.Fuzz(func(t *testing.T, info []byte, port uint16) {
		judge := func(inverted byte) truth {
			b := xt.Unknown(slices.Clip(slices.Clone(info)))
			if len(b) >= 48 {
				b[47] = inverted
			}
			return match(&expr.Match{Name: "multiport", Rev: 1, Info: &b}, FirewallPacket{Port: port})
		}
		got := judge(0)
		if inverted := judge(1); inverted != yes-got || (got == maybe) != (len(info) < 48 || info[0] != 1) {
			t.Fatalf("got %v, and inverted %v", got, inverted)
		}
		if got == maybe {
			return
		}
		var ports [16]uint16
		binary.Decode(info[2:], binary.NativeEndian, &ports)
		outside := port < slices.Min(ports[:]) || port > slices.Max(ports[:])
		isFirstPort := info[1] > 0 && info[32] == 0 && port == ports[0]
		wrongYes, wrongNo := got == yes && outside, got == no && isFirstPort
		if wrongYes || wrongNo {
			t.Errorf("got %v for %d in %v", got, port, ports)
		}
	})
}
