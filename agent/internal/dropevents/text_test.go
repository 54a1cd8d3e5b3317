package dropevents

import (
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/bpf/abi"
)

func TestADropAtANewPortOfAServiceSaysSo(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		services []string
		worked   bool
		want     bool
	}{{services: []string{"b/db"}, want: true}, {services: []string{"b/db"}, worked: true}, {}} {
		f := &varvev1.Flow{
			Source:      &varvev1.FlowParty{Pod: "a/web-0", MapName: "a/web"},
			Destination: &varvev1.FlowParty{Pod: "b/db-0", Address: "10.1.0.6", MapName: "b/db"},
			Protocol:    "TCP",
			Port:        7777,
			DropReason:  abi.PolicyDefaultDeny.String(),
			Services:    tt.services,
		}
		drops := &sample{flows: []*varvev1.Flow{f}, broken: map[connection]bool{{from: "a/web", to: "b/db", port: "7777/tcp"}: tt.worked}}
		n := noticesOf(drops, func(pod string) string { return pod })[0]
		text := warningOf(n, &varvev1.ExplainTrafficResponse{Why: new(varvev1.WhyResponse)}).Message
		if strings.Contains(text, "target port may have changed") != tt.want {
			t.Errorf("%+v: %s", tt, text)
		}
	}
}
