package policy

import (
	"fmt"
	"testing"
)

func TestAnEndPortWithoutAFirstNumber(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ section, port, want string }{
		{"ingress", "http", "[http/TCP]"},
		{"ingressDeny", "http", "[http/TCP 1-90/TCP]"},
		{"egress", "0", "[1-90/TCP]"},
		{"egressDeny", "0", "[any/TCP]"},
	} {
		spec := fmt.Sprintf("endpointSelector: {}\n%s: [{toPorts: [{ports: [{port: %q, endPort: 90, protocol: TCP}]}]}]", c.section, c.port)
		policies, warnings, err := Parse("", []byte(cnp(spec)), Options{})
		if err != nil {
			t.Errorf("%s, %s: %v", c.section, c.port, err)
			continue
		}
		if got := fmt.Sprint(policies[0].Specs[0].Rules[0].Ports); got != c.want || len(warnings) != 1 {
			t.Errorf("%s, %s: got %s and the warnings %v, want %s and one", c.section, c.port, got, warnings, c.want)
		}
	}
}
