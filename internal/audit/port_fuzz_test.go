package audit

import (
	"errors"
	"testing"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/verdict"
)

// A port is printed in a form that names it again. A text that verdicts accept means the same here.
func FuzzParsePort(f *testing.F) {
	for _, text := range []string{"80", "53/UDP", "0/icmp", "128/icmpv6", "http", "dns/udp", "65536/tcp", "80/", "/tcp"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, err := ParsePort(text)
		if protocol, number, refused := verdict.ParsePort(text); refused == nil && (err != nil || p != Port{Protocol: protocol, Number: number}) {
			t.Errorf("%q is %+v, %v; want %d of protocol %d", text, p, err, number, protocol)
		}
		if err != nil {
			if !errors.Is(err, past.ErrQuery) {
				t.Errorf("%q: %v", text, err)
			}
			return
		}
		if again, err := ParsePort(p.String()); err != nil || again != p {
			t.Errorf("%q is %+v, and %q is %+v, %v", text, p, p, again, err)
		}
	})
}
