package redact

import (
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/tenant"
)

func TestATeamSeesVolumeButNoForeignServiceOrZone(t *testing.T) {
	shop := tenant.Of("shop")
	for namespace, isOwn := range map[string]bool{"shop": true, "bank": false} {
		service, volume := namespace+"/its-service", &varvev1.Volume{SentBytes: 4711}
		f := flow(shop, &varvev1.Flow{
			Source: &varvev1.FlowParty{Pod: "shop/web"}, Destination: &varvev1.FlowParty{Pod: namespace + "/db", Zone: "its-zone"},
			DialledService: service, DialledPort: 8765, Volume: volume, Stalled: 1234,
		})
		m, err := mapReply(shop, nil, &varvev1.TrafficMapResponse{
			Parties: []*varvev1.TrafficParty{
				{Name: "shop/web", Kind: varvev1.TrafficParty_WORKLOAD}, {Name: namespace + "/db", Kind: varvev1.TrafficParty_WORKLOAD},
			},
			Lines: []*varvev1.TrafficLine{{
				To: 1, Volume: volume, Stalled: 1234,
				Dialled: []*varvev1.LineService{{Name: service, Port: "8765/tcp"}}, Zones: []*varvev1.ZoneVolume{{ServerZone: "its-zone"}},
			}},
		})
		if err != nil {
			t.Fatal(err)
		}
		for part, want := range map[string]bool{"4711": true, "1234": true, "its-service": isOwn, "8765": isOwn, "its-zone": isOwn} {
			for _, answer := range []string{f.String(), m.String()} {
				if strings.Contains(answer, part) != want {
					t.Errorf("want %s: %t; got %s", part, want, answer)
				}
			}
		}
		err = narrowObserve(shop, &varvev1.ObserveRequest{Filter: &varvev1.FlowFilter{ToServices: []string{service}}})
		if (err == nil) != isOwn {
			t.Errorf("a filter for %s: %v", service, err)
		}
	}
}
