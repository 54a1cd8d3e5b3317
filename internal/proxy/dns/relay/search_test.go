package relay

import (
	"testing"

	"github.com/varve-net/varve/internal/proxy/dns/match"
	"github.com/varve-net/varve/internal/proxy/dns/wire"
	"github.com/varve-net/varve/policy"
)

func TestCodeForADeniedName(t *testing.T) {
	selectors := []string{"api.good.test", "*.cdn.test", "db.shop.svc.cluster.local", "db.shop.svc.k8s.test", "wiki.b.corp.test"}
	var patterns []match.Pattern
	for i, text := range selectors {
		selector, err := policy.ParseFQDN("", text)
		if err != nil {
			t.Fatal(err)
		}
		patterns = append(patterns, match.Pattern{Selector: selector, ID: uint32(i)})
	}
	ruling := &Ruling{Namespace: "web", Sets: []NameSet{{Set: match.New(patterns), Selectors: selectors}}}
	r := &Relay{cfg: Config{RejectCode: wire.Refused, SearchDomains: []string{"a.corp.test.", "b.corp.test."}}}
	for name, want := range map[string]int{
		"api.good.test.web.svc.cluster.local.":             wire.NXDomain,
		"api.good.test.svc.cluster.local.":                 wire.NXDomain,
		"api.good.test.cluster.local.":                     wire.NXDomain,
		"api.good.test.ec2.internal.":                      wire.NXDomain,
		"img.cdn.test.lan.":                                wire.NXDomain,
		"db.shop.web.svc.cluster.local.":                   wire.NXDomain,
		"db.shop.svc.svc.cluster.local.":                   wire.NXDomain,
		"db.shop.svc.cluster.local.web.svc.cluster.local.": wire.NXDomain,
		"db.shop.web.svc.k8s.test.":                        wire.NXDomain,
		"wiki.web.svc.cluster.local.":                      wire.NXDomain,
		"wiki.a.corp.test.":                                wire.NXDomain,
		"evil.test.web.svc.cluster.local.":                 wire.NXDomain,
		"evil.test.":                                       wire.Refused,
		"good.test.":                                       wire.Refused,
		"a.b.cdn.test.":                                    wire.Refused,
		"payroll.a.corp.test.":                             wire.Refused,
		"cache.shop.svc.cluster.local.":                    wire.Refused,
		"cache.web.svc.cluster.local.":                     wire.Refused,
		"api.svc.evil.test.":                               wire.Refused,
		"api.good.test\\.evil.test.":                       wire.Refused,
		"svc.":                                             wire.Refused,
		".":                                                wire.Refused,
	} {
		e := &Exchange{Name: []byte(name), Ruling: ruling}
		if r.judge(e, nil) || e.RCode != want || string(e.Name) != name {
			t.Errorf("%s: name %s, verdict %d, code %d; want a denial with code %d", name, e.Name, e.Verdict, e.RCode, want)
		}
	}
}
