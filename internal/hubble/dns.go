package hubble

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/internal/flows"
)

// isLayer7 reports whether Hubble has a record of layer 7 for a flow. It has none for TLS.
func isLayer7(f *flows.Flow) bool { return f.Request.Method != "" || f.Request.IsDNS() }

// dnsRecord returns a DNS question. As in Hubble, the name ends with a dot, and only an answer has a code.
func dnsRecord(f *flows.Flow) *flow.Layer7_Dns {
	r := &f.Request
	out := &flow.DNS{Query: strings.TrimSuffix(r.Host, ".") + ".", ObservationSource: "proxy", Qtypes: []string{r.QueryTypeName()}}
	if f.Verdict != flows.Dropped {
		out.Rcode = uint32(r.RCode)
	}
	return &flow.Layer7_Dns{Dns: out}
}

func dnsSummary(f *flows.Flow) string {
	asked := dnsRecord(f).Dns
	if f.Verdict == flows.Dropped {
		return fmt.Sprintf("DNS Query %s %s", asked.Query, asked.Qtypes[0])
	}
	return fmt.Sprintf("DNS Answer RCode: %s (Proxy %s %s)", f.Request.RCodeName(), asked.Query, asked.Qtypes[0])
}
