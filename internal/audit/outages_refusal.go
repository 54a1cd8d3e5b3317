package audit

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
)

// RefusalProto returns nil for a flow of packets.
func RefusalProto(r *flows.Request) *varvev1.TrafficRefusal {
	switch r.Kind() {
	case "":
		return nil
	case flows.ProtocolDNS:
		return &varvev1.TrafficRefusal{
			Kind:     varvev1.TrafficRefusal_DNS_NAME,
			Text:     RefusalText(r),
			Question: &varvev1.RequestQuestion{DnsName: r.Host},
		}
	case "tls":
		return &varvev1.TrafficRefusal{
			Kind:     varvev1.TrafficRefusal_SERVER_NAME,
			Text:     RefusalText(r),
			Question: &varvev1.RequestQuestion{ServerName: r.Host},
		}
	}
	return &varvev1.TrafficRefusal{
		Kind:     varvev1.TrafficRefusal_REQUEST,
		Text:     RefusalText(r),
		Question: &varvev1.RequestQuestion{Method: r.Method, Path: r.Path, Host: r.Host},
	}
}
