package firewall

import (
	"strings"
	"testing"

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
			return legacyStep(word.FindAllString(rule, -1), Packet{Interface: "eth0", Index: 2, Protocol: unix.IPPROTO_TCP, Port: port})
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
