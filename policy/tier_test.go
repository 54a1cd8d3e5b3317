package policy

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log/eventpb"
)

func tiered(version, kind, name, spec string) string {
	return fmt.Sprintf("{apiVersion: policy.networking.k8s.io/%s, kind: %s, metadata: {name: %s}, spec: {%s}}", version, kind, name, spec)
}

// adminWith returns a ClusterNetworkPolicy for all pods, with some lists of rules.
func adminWith(rules string) string {
	return tiered("v1beta1", "ClusterNetworkPolicy", "p", "tier: Admin, priority: 5, subject: {namespaces: {}}, "+rules)
}

func parseTiered(t *testing.T, manifest string) (*Policy, []Warning) {
	t.Helper()
	policies, warnings, err := Parse("", []byte(manifest), Options{})
	if err != nil {
		t.Fatal(err)
	}
	return policies[0], warnings
}

func describeRules(p *Policy) (lines []string) {
	for _, r := range p.Specs[0].Rules {
		line := fmt.Sprintf("%s[%d] %s %q", r.Section, r.Index, r.Section.Action(), r.Name)
		if r.AnyPeer {
			line += " everybody"
		}
		for _, peer := range r.Peers {
			line += " " + strings.NewReplacer("k8s:"+KeyCluster+" in (default),", "",
				"k8s:"+KeyNamespace, "POD", KeyNamespaceLabelPrefix, "ns.").Replace(peer.Key())
		}
		if !r.AllPorts {
			line += fmt.Sprint(" ", r.Ports)
		}
		lines = append(lines, line)
	}
	return lines
}

func TestEveryFieldOfATier(t *testing.T) {
	p, warnings := parseTiered(t, adminWith(`
		ingress: [{name: first, action: Pass, from: [{namespaces: {matchLabels: {a: b}}}, {pods: {podSelector: {matchLabels: {c: d}}}}]},
			{action: Deny, from: [{namespaces: {}}], protocols: [{destinationNamedPort: web}]}],
		egress: [{action: Accept, to: [{domainNames: ["*.Example.com", example.org.]}, {nodes: {}}],
				protocols: [{tcp: {destinationPort: {number: 53}}}, {sctp: {destinationPort: {range: {start: 1, end: 9}}}}]},
			{action: Deny, to: [{networks: [10.0.0.0/8, "::/0"]}]}]`))
	want := []string{
		`ingress[0] Pass "first" endpoints:k8s:ns.a in (b),POD endpoints:k8s:c in (d),POD`,
		`ingress[1] Deny "" endpoints:POD [web/TCP web/UDP web/SCTP]`,
		`egress[0] Accept "" fqdn:**.example.com. fqdn:example.org. nodes:{} [53/TCP 1-9/SCTP]`,
		`egress[1] Deny "" network:10.0.0.0/8 network:::/0`,
	}
	if diff := cmp.Diff(want, describeRules(p)); diff != "" || warnings != nil {
		t.Error(diff, warnings)
	}
	s := p.Specs[0]
	rightOrder := s.Tier == TierAdmin && s.Priority == 5
	if !rightOrder || s.DefaultDeny != [2]bool{} || p.Ref.String() != "clnp/p" {
		t.Errorf("%s: %+v", p.Ref, s)
	}
}

func TestPredecessorsAreReadAsTheirSuccessor(t *testing.T) {
	const (
		subject = "subject: {pods: {namespaceSelector: {}, podSelector: {matchLabels: {a: b}}}}, "
		before  = subject + "ingress: [{action: Allow, from: [{namespaces: {}}], ports: [" +
			"{portNumber: {protocol: UDP, port: 53}}, {portRange: {start: 80, end: 90}}, {namedPort: web}]}]"
		now = subject + "ingress: [{action: Accept, from: [{namespaces: {}}], protocols: [" +
			"{udp: {destinationPort: {number: 53}}}, {tcp: {destinationPort: {range: {start: 80, end: 90}}}}, {destinationNamedPort: web}]}]"
	)
	for old, head := range map[string]string{
		tiered("v1alpha1", "AdminNetworkPolicy", "p", "priority: 3, "+before):             "tier: Admin, priority: 3, ",
		tiered("v1alpha1", "BaselineAdminNetworkPolicy", "default", before):               "tier: Baseline, priority: 1000, ",
		tiered("v1alpha2", "ClusterNetworkPolicy", "p", "tier: Admin, priority: 0, "+now): "tier: Admin, priority: 0, ",
	} {
		got, _ := parseTiered(t, old)
		want, _ := parseTiered(t, tiered("v1beta1", "ClusterNetworkPolicy", "p", head+now))
		if !proto.Equal(got.Set.Specs[0], want.Set.Specs[0]) {
			t.Errorf("%s:\n%v, want\n%v", old, got.Set.Specs[0], want.Set.Specs[0])
		}
		if ref, err := ParseStream(got.Ref.Stream()); err != nil || ref != got.Ref {
			t.Errorf("%s: %v, %v", got.Ref, ref, err)
		}
	}
}

func TestAnUnknownPeerFailsClosed(t *testing.T) {
	const ports = "protocols: [{tcp: {destinationPort: {number: 80}}}]"
	p, warnings := parseTiered(t, adminWith(`egress: [{action: Accept, to: [{namespaces: {}}, {serviceAccounts: {}}]},
		{action: Pass, to: [{}], `+ports+`}, {action: Deny, to: [{nodes: {}}, {}], `+ports+`}]`))
	want := []string{`egress[0] Accept ""`, `egress[1] Deny "" everybody`, `egress[2] Deny "" everybody`}
	if diff := cmp.Diff(want, describeRules(p)); diff != "" {
		t.Error(diff)
	}
	firstFailsClosed := len(warnings) == 3 && warnings[0].Code == CodeFailsClosed
	if !firstFailsClosed || warnings[0].Path != "spec.egress[0].to[1]" || !strings.Contains(warnings[0].Text, "serviceAccounts") {
		t.Errorf("warnings: %v", warnings)
	}
}

func TestWarningsOfTiers(t *testing.T) {
	const names, denyAll = "{action: Accept, to: [{domainNames: [a.io]}]}", "{action: Deny, to: [{networks: [0.0.0.0/0]}]}"
	for rules, want := range map[string]string{
		names + "," + denyAll: "no name is resolved",
		"{action: Deny, to: [{nodes: {}}], protocols: [{udp: {destinationPort: {range: {start: 1, end: 1}}}}]}":                "only one port",
		"{action: Pass, to: [{namespaces: {}}], protocols: [{udp: {destinationPort: {number: 53}}}]}," + names + "," + denyAll: "",
		"{action: Deny, to: [{namespaces: {}}], protocols: [{destinationNamedPort: Web_1}]}":                                   "matches nothing",
	} {
		_, warnings := parseTiered(t, adminWith("egress: ["+rules+"]"))
		if (want == "") != (warnings == nil) || !strings.Contains(fmt.Sprint(warnings), want) {
			t.Errorf("%s: %v, want %q", rules, warnings, want)
		}
	}
}

func TestBadTiersGetFieldAndRemedy(t *testing.T) {
	spec := func(spec string) string { return tiered("v1beta1", "ClusterNetworkPolicy", "p", spec) }
	peer := func(peer string) string { return adminWith("egress: [{action: Accept, to: [" + peer + "]}]") }
	port := func(port string) string {
		return adminWith("egress: [{action: Deny, to: [{nodes: {}}], protocols: [" + port + "]}]")
	}
	const all = "subject: {namespaces: {}}"
	for manifest, path := range map[string]string{
		spec("priority: 1, " + all):                                                 "spec.tier",
		spec("tier: admin, priority: 1, " + all):                                    "spec.tier",
		spec("tier: Admin, " + all):                                                 "spec.priority",
		spec("tier: Admin, priority: 1001, " + all):                                 "spec.priority",
		spec("tier: Admin, priority: 1"):                                            "spec.subject",
		spec("tier: Admin, priority: 1, subject: {}"):                               "spec.subject",
		spec("tier: Admin, priority: 1, subject: {namespaces: null}"):               "spec.subject.namespaces",
		spec("tier: Admin, priority: 1, subject: {pods: {}}"):                       "spec.subject.pods.podSelector",
		tiered("v1alpha1", "BaselineAdminNetworkPolicy", "other", all):              "metadata.name",
		tiered("v1", "ClusterNetworkPolicy", "p", "tier: Admin, priority: 1, "+all): "apiVersion",
		tiered("v1alpha1", "BaselineAdminNetworkPolicy", "default",
			all+", ingress: [{action: Pass, from: [{namespaces: {}}]}]"): "spec.ingress[0].action",
		adminWith("ingress: [{action: Allow, from: [{namespaces: {}}]}]"):                                "spec.ingress[0].action",
		adminWith("ingress: [{action: Deny, from: []}]"):                                                 "spec.ingress[0].from",
		adminWith("ingress: [{action: Deny, from: [{networks: [10.0.0.0/8]}]}]"):                         "spec.ingress[0].from[0].networks",
		adminWith("ingress: [{action: Deny, from: [{namespaces: {}}], ports: []}]"):                      "spec.ingress[0].ports",
		adminWith("ingress: [" + strings.Repeat("{action: Deny, from: [{namespaces: {}}]},", 26) + "]"):  "spec.ingress",
		adminWith("egress: [{action: Deny, to: [{domainNames: [a.io]}]}]"):                               "spec.egress[0].to[0].domainNames",
		adminWith("egress: [{name: " + strings.Repeat("x", 101) + ", action: Deny, to: [{nodes: {}}]}]"): "spec.egress[0].name",
		peer("{namespace: {}}"):                                       "spec.egress[0].to[0].namespace",
		peer("{namespaces: {}, nodes: {}}"):                           "spec.egress[0].to[0]",
		peer("{networks: [10.0.0.1]}"):                                "spec.egress[0].to[0].networks[0]",
		peer(`{domainNames: ["a*.example.com"]}`):                     "spec.egress[0].to[0].domainNames[0]",
		peer(`{domainNames: ["*"]}`):                                  "spec.egress[0].to[0].domainNames[0]",
		port(""):                                                      "spec.egress[0].protocols",
		port("{tcp: {}}"):                                             "spec.egress[0].protocols[0].tcp",
		port("{tcp: {destinationPort: 80}}"):                          "spec.egress[0].protocols[0].tcp.destinationPort",
		port("{tcp: {destinationPort: {number: 0}}}"):                 "spec.egress[0].protocols[0].tcp.destinationPort.number",
		port("{udp: {destinationPort: {range: {start: 9, end: 1}}}}"): "spec.egress[0].protocols[0].udp.destinationPort.range",
		port("{destinationNamedPort: web}"):                           "spec.egress[0].protocols",
	} {
		_, _, err := Parse("", []byte(manifest), Options{})
		if all := FieldErrors(err); len(all) != 1 || all[0].Path != path || all[0].Remedy == "" {
			t.Errorf("%s: %v; want one problem with a remedy at %s", manifest, err, path)
		}
	}
}

// An event can come from anybody.
func TestCompileChecksTiers(t *testing.T) {
	valid, _ := parseTiered(t, adminWith("egress: [{action: Deny, to: [{networks: [10.0.0.0/8]}]}]"))
	for name, change := range map[string]func(*eventpb.PolicySet, *eventpb.PolicySpec, *eventpb.Rule){
		"no tier":   func(_ *eventpb.PolicySet, s *eventpb.PolicySpec, _ *eventpb.Rule) { s.Tier = 0 },
		"priority":  func(_ *eventpb.PolicySet, s *eventpb.PolicySpec, _ *eventpb.Rule) { s.Priority = maxPriority + 1 },
		"isolates":  func(_ *eventpb.PolicySet, s *eventpb.PolicySpec, _ *eventpb.Rule) { s.DefaultDenyEgress = true },
		"for nodes": func(_ *eventpb.PolicySet, s *eventpb.PolicySpec, _ *eventpb.Rule) { s.SelectsNodes = true },
		"ingress":   func(_ *eventpb.PolicySet, s *eventpb.PolicySpec, _ *eventpb.Rule) { s.Ingress = s.Egress },
		"no action": func(_ *eventpb.PolicySet, _ *eventpb.PolicySpec, r *eventpb.Rule) { r.Action = 9 },
		"two specs": func(p *eventpb.PolicySet, s *eventpb.PolicySpec, _ *eventpb.Rule) { p.Specs = append(p.Specs, s) },
		"another kind": func(p *eventpb.PolicySet, _ *eventpb.PolicySpec, _ *eventpb.Rule) {
			p.Ref.Kind = KindCiliumClusterwideNetworkPolicy
		},
		"denied name": func(_ *eventpb.PolicySet, _ *eventpb.PolicySpec, r *eventpb.Rule) {
			r.Peers[0].Peer = &eventpb.Peer_Fqdn{Fqdn: EveryFQDN.PB()}
		},
	} {
		set := proto.CloneOf(valid.Set)
		change(set, set.Specs[0], set.Specs[0].Egress[0])
		if _, err := Compile(set); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
