package dns

import (
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// The proxy's queries are those of the container. So the node's rules hold only for a server on the node.
func TestNamesOnAClosedNode(t *testing.T) {
	t.Parallel()
	w := newResolvers(t)
	w.apply("nodes.yaml", "ALLOWED", "client")
	for _, server := range []addrs{w.kubeDNS.addr, outsideAddr, nodeAddr} {
		for _, at := range server {
			w.resolves(w.client, at, "n1.domain.com", site(1))
			code, _, out := w.dig(w.client, at, "n1.domain.com", "A", "+tcp")
			if code != "NOERROR" {
				t.Errorf("over TCP at %s: %s", at, out)
			}
		}
	}
	w.reaches(w.client, site(1)[0])

	w.apply("nodes.yaml", "ALLOWED", "nobody")
	for i, at := range nodeAddr {
		w.resolves(w.client, outsideAddr[i], "n2.domain.com", site(2))
		for _, network := range []string{"udp", "tcp"} {
			var response *dns.Msg
			err := w.client.Do(func() (err error) {
				asker := dns.Client{Net: network, Timeout: time.Second}
				response, _, err = asker.Exchange(new(dns.Msg).SetQuestion("n3.domain.com.", dns.TypeA), netip.AddrPortFrom(at, 53).String())
				return err
			})
			if err == nil && len(response.Answer) > 0 {
				t.Errorf("over %s, the container reaches the server at %s, which the node denies", network, at)
			}
		}
	}
}
