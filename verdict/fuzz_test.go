package verdict_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/verdict"
)

// A source or destination is printed in a form that names it again.
func FuzzParseParty(f *testing.F) {
	for _, text := range []string{
		"web", "default/web", "10.0.0.1", "::ffff:192.0.2.1", "fe80::1%eth0", "reserved:world", "API.example.com.", "a..b", "localhost.", "0.0",
	} {
		f.Add(text)
	}
	state := fsm.New("default")
	w := testevent.Writer{T: f, Cluster: "default", State: state}
	w.Node("n1", testevent.Node("n1"))
	w.Node("n1", testevent.Endpoint("n1", "web", 1))
	view := state.View()
	f.Fuzz(func(t *testing.T, text string) {
		p, err := verdict.ParseParty(view, text)
		if err != nil {
			if !errors.Is(err, verdict.ErrParty) {
				t.Errorf("%q: %v", text, err)
			}
			return
		}
		printed := p.String()
		if p.Name != "" && strings.HasSuffix(text, ".") {
			printed += "." // without it, search domains apply, and a name with one label is an endpoint
		}
		again, err := verdict.ParseParty(view, printed)
		if p.Endpoint != nil {
			again.Addr = p.Addr // the endpoint stands for its addresses
		}
		if err != nil || again != p {
			t.Errorf("%q is %+v, and %q is %+v, %v", text, p, printed, again, err)
		}
	})
}
