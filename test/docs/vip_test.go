package docs

import (
	"strings"
	"testing"
)

func TestPools(t *testing.T) {
	s := newStage(t)
	s.flags = []string{"--bpf-lb-sock=false"}
	hold(t, "load-balancing/lb-ipam.md", s.play(read(t, "load-balancing/lb-ipam.md"), map[string]func(*stage){"agent": (*stage).start}))
	for _, step := range [][2]string{
		{"varve service get 192.0.2.200", "lan, given "},
		{"varve service get mail", "it asks for 192.0.2.25, which no pool has"},
		{"varve status --verbose", "services that lack one: 1, such as default/mail"},
		{"sed s/lan}/two}/ edge.yaml | varve service apply --dry-run -", "a block of the pool lan"},
		{"sed s/2.200/2.20/ edge.yaml | varve service apply -", "load balancer 192.0.2.25\n"},
		{"varve service get web", "192.0.2.200"},
		{"sed s/2.200/2.1/ edge.yaml | varve service apply - && varve service edge list", "2 of 200"}, // without the node's address
		{"varve service edge delete pool/lan", "deleted"},
		{"varve service get web", "no CiliumLoadBalancerIPPool exists"},
		{"varve service get 192.0.2.200 --at 4", "default/web"},
		{"varve service edge list --at 4", "1 of 2"},
		{"varve log tail", "pool/lan"},
	} {
		if got := s.run(step[0]); !strings.Contains(got, step[1]) {
			t.Errorf("%s prints:\n%s\nwant %q", step[0], got, step[1])
		}
	}
}
