package reduce

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

var corpus = flag.String("corpus", "../testdata/manifests/unsupported", "a folder of policies for TestCorpus")

func toJSON(t *testing.T, text string) []byte {
	t.Helper()
	out, err := yaml.YAMLToJSON([]byte(text))
	if err != nil {
		t.Fatal(err, text)
	}
	return out
}

// cnp returns a policy for the pod "me".
func cnp(spec string) string {
	return "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p}, spec: {endpointSelector: {matchLabels: {app: me}}, " +
		spec + "}}"
}

// reduced reduces a policy. Its manifest must mean what is enforced, also to a plain parser.
func reduced(t *testing.T, text string) Result {
	t.Helper()
	r, err := Parse(toJSON(t, text), policy.Options{})
	if err != nil || len(r.Changes) == 0 {
		t.Fatalf("changes %q, error %v", r.Changes, err)
	}
	if again := whole(t, r.Policy.Set.Manifest); !proto.Equal(again.Set, r.Policy.Set) {
		t.Errorf("the manifest differs from the rules: %s", r.Policy.Set.Manifest)
	}
	return r
}

func whole(t *testing.T, text string) *policy.Policy {
	t.Helper()
	policies, _, err := policy.Parse("", []byte(text), policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return policies[0]
}

// probeSet has pods, and the connections that are tried between all of them and some other peers.
type probeSet struct {
	pods  []*eventpb.Event
	ports []string
}

var small = probeSet{
	pods:  []*eventpb.Event{testevent.Endpoint("n1", "me", 1), testevent.Endpoint("n1", "a", 2), testevent.Endpoint("n1", "b", 3)},
	ports: []string{"22/tcp", "53/udp", "80/tcp", "80/udp", "443/tcp", "8/icmp"},
}

// open returns the connections and requests that pass under a policy.
func (w probeSet) open(t *testing.T, p *policy.Policy) map[string]bool {
	t.Helper()
	state := fsm.New("default")
	writer := testevent.Writer{T: t, Cluster: "default", State: state}
	writer.Node("n1", testevent.Node("n1"))
	names := []string{"reserved:remote-node", "reserved:host", "192.0.2.1", "198.51.100.1"}
	for _, pod := range w.pods {
		writer.Node("n1", proto.CloneOf(pod))
		ref := pod.GetEndpointCreated().Ref
		names = append(names, ref.Namespace+"/"+ref.Name)
	}
	writer.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}})
	view := state.View()
	open, built := map[string]bool{}, map[fsm.EndpointRef]*projections.Tables{}
	tables := func(e *fsm.Endpoint) (_ *projections.Tables, err error) {
		if built[e.Ref] == nil {
			built[e.Ref], err = verdict.Projected(view)(e)
		}
		return built[e.Ref], err
	}
	party := func(name string) verdict.Party {
		p, err := verdict.ParseParty(view, name)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	for _, from := range names {
		for _, to := range names {
			if from == to || !strings.Contains(from+to, "/") {
				continue
			}
			for _, port := range w.ports {
				protocol, number, err := verdict.ParsePort(port)
				if err != nil {
					t.Fatal(err)
				}
				for _, path := range []string{"", "/public", "/secret"} {
					q := verdict.Question{From: party(from), To: party(to), Protocol: protocol, Port: number}
					if path != "" {
						if protocol != policy.ProtoTCP {
							continue
						}
						q.Request = &policy.HTTPRequest{Method: "GET", Path: path, Header: func(string) []string { return nil }}
					}
					answer, err := verdict.Ask(view, tables, q)
					if err != nil {
						t.Fatal(err)
					}
					if answer.Allowed() {
						open[fmt.Sprint(from, ">", to, " ", port, path)] = true
					}
				}
			}
		}
	}
	return open
}

func onlyIn(a, b map[string]bool) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(a)), func(key string) bool { return b[key] })
}

// Parts of rules. PEER is "from" or "to".
const (
	podA    = `PEEREndpoints: [{matchLabels: {app: a}}]`
	podB    = `PEEREndpoints: [{matchLabels: {app: b}}]`
	tcp80   = `ports: [{port: "80", protocol: TCP}]`
	port80  = `toPorts: [{` + tcp80 + `}]`
	a80     = podA + `, ` + port80
	secret  = `{path: /secret, headerMatches: [{name: X-Token, secret: {name: s, namespace: other}}]}`
	outside = `PEERCIDR: [0.0.0.0/0, "::/0"]`
	all     = `PEEREntities: [all]`
)

func on80(more string) string { return podA + `, toPorts: [{` + tcp80 + `, ` + more + `}]` }

// A rule with each unsupported field must give the verdicts of the rule "becomes". These may never be wider than
// those of "means": a rule that varve enforces, and that allows or denies what the field would in Cilium.
func TestNeverWider(t *testing.T) {
	t.Parallel()
	type row struct{ rule, becomes, means string }
	many := `PEERCIDRSet: [{cidr: 192.0.0.0/8, except: [` + strings.Repeat("192.0.3.0/24, ", 1025) + `]}]`
	for position, rows := range map[string]map[string]row{
		"": {
			"nodes":             {`PEERNodes: [{matchLabels: {"cidr:a": b}}], ` + port80, ``, `PEEREntities: [remote-node], ` + port80},
			"authentication":    {a80 + `, authentication: {mode: required}`, ``, ``},
			"no authentication": {a80 + `, authentication: {mode: disabled}`, a80, a80},
			"kafka":             {on80(`rules: {kafka: [{topic: t}]}`), ``, ``},
			"l7":                {on80(`rules: {l7proto: p, l7: [{a: b}]}`), ``, ``},
			"listener":          {on80(`listener: {name: l}`), ``, ``},
			"terminatingTLS":    {on80(`terminatingTLS: {secret: {name: s}}, rules: {http: [{}]}`), ``, ``},
			"originatingTLS":    {on80(`originatingTLS: {secret: {name: s}}`), ``, ``},
			"only a secret":     {on80(`rules: {http: [` + secret + `]}`), ``, ``},
			"a secret": {on80(`rules: {http: [` + secret + `, {path: /public}]}`),
				on80(`rules: {http: [{path: /public}]}`), on80(`rules: {http: [{path: /public}]}`)},
			"one entry":       {podA + `, toPorts: [{ports: [{port: "443", protocol: TCP}], listener: {}}, {` + tcp80 + `}]`, a80, a80},
			"only VRRP":       {podA + `, toPorts: [{ports: [{protocol: VRRP}]}]`, ``, ``},
			"VRRP":            {podA + `, toPorts: [{ports: [{port: "0", protocol: VRRP}, {port: "80", protocol: TCP}]}]`, a80, a80},
			"no port":         {podA + `, toPorts: [{ports: [{protocol: TCP}]}]`, ``, podA},
			"names on any":    {podA + `, toPorts: [{ports: [{port: "80"}], serverNames: [a.example]}]`, ``, ``},
			"source":          {`PEEREndpoints: [{matchLabels: {"node:a": b}}, {matchLabels: {app: a}}], ` + port80, a80, a80},
			"only a source":   {`PEEREndpoints: [{matchLabels: {"cidr:a": b}}], ` + port80, ``, ``},
			"no groups":       {`PEERGroups: [], ` + port80, ``, port80},
			"other provider":  {`PEERGroups: [{azure: {}}], ` + port80, ``, ``},
			"many exceptions": {many, ``, `PEERCIDR: [192.0.2.0/24]`},
			"unknown peer":    {`PEERMoons: [x], ` + port80, ``, ``},
			"unknown in peer": {`PEEREndpoints: [{role: x}]`, ``, ``},
			"unknown in ICMP": {podA + `, icmps: [{fields: [{type: 8, code: 1}]}]`, ``, ``},
			"many problems":   {`PEEREndpoints: [` + strings.Repeat(`{role: x}, `, 150) + `]`, ``, ``},
		},
		"Deny": {
			"nodes": {`PEERNodes: [{matchLabels: {"cidr:a": b}}], ` + port80,
				`PEEREntities: [remote-node], ` + port80, `PEEREntities: [remote-node], ` + port80},
			"groups":          {`PEERGroups: [{aws: {region: r}}]`, outside, `PEERCIDR: [192.0.2.0/24]`},
			"names":           {`PEERFQDNs: [{matchName: a.example}], ` + port80, outside + `, ` + port80, `PEERCIDR: [192.0.2.0/24], ` + port80},
			"services":        {`PEERServices: [{k8sService: {serviceName: a}}]`, all, podA},
			"authentication":  {a80 + `, authentication: {mode: required}`, a80, a80},
			"http":            {on80(`rules: {http: [{path: /secret}]}`), a80, a80},
			"listener":        {on80(`listener: {name: l}, terminatingTLS: {}, serverNames: [a.example]`), a80, a80},
			"only rules":      {podA + `, toPorts: [{rules: {kafka: [{}]}}]`, podA, podA},
			"VRRP":            {podA + `, toPorts: [{ports: [{protocol: VRRP}]}]`, podA, ``},
			"only VRRP":       {`toPorts: [{ports: [{protocol: VRRP}]}]`, all, ``},
			"source":          {`PEEREndpoints: [{matchLabels: {"fqdn:a": b}}], ` + port80, port80, a80},
			"many exceptions": {many, outside, `PEERCIDR: [192.0.2.0/24]`},
			"unknown peer":    {`PEERMoons: [x]`, all, podA},
			"unknown in ICMP": {podA + `, icmps: [{fields: [{type: 8, code: 1}]}]`, podA, podA + `, icmps: [{fields: [{type: 8}]}]`},
			"many problems":   {`PEEREndpoints: [` + strings.Repeat(`{role: x}, `, 150) + `]`, all, podA},
		},
	} {
		for name, row := range rows {
			for section, prefix := range map[string]string{"ingress": "from", "egress": "to"} {
				t.Run(section+position+" "+name, func(t *testing.T) {
					t.Parallel()
					with := func(rule string) string { // the first rule is one that varve enforces
						spec := fmt.Sprintf(`%s: [{%s}, {%s}]`, section, podB, rule)
						if position != "" {
							spec = fmt.Sprintf(`%s: [{%s}], %[1]sDeny: [{%[3]s, %s}, {%s}]`, section, all, podB, port80, rule)
						}
						return cnp(strings.ReplaceAll(spec, "PEER", prefix))
					}
					r := reduced(t, with(row.rule))
					if place := "spec." + section + position + "[1]"; !strings.HasPrefix(r.Changes[0], place) {
						t.Errorf("the change is not about %s: %s", place, r.Changes[0])
					}
					got, want := small.open(t, r.Policy), small.open(t, whole(t, with(row.becomes)))
					if !maps.Equal(got, want) {
						t.Errorf("open %q, closed %q: %s", onlyIn(got, want), onlyIn(want, got), r.Policy.Set.Manifest)
					}
					if wider := onlyIn(got, small.open(t, whole(t, with(row.means)))); len(wider) > 0 {
						t.Errorf("wider than in Cilium: %q", wider)
					}
				})
			}
		}
	}
}

// These parts reach beyond their own rule.
func TestPartsThatNarrowOtherRules(t *testing.T) {
	t.Parallel()
	from := strings.NewReplacer("PEER", "from").Replace
	for name, c := range map[string]struct{ manifest, open, closed string }{
		"a requirement": {
			cnp(from(`ingress: [{fromEntities: [cluster]}, {fromRequires: [{matchLabels: {app: a}}], ` + port80 + `}]`)),
			"default/a>default/me 22/tcp", "default/b>default/me 22/tcp",
		},
		"a requirement has no peer": {
			cnp(from(`ingress: [{fromRequires: [{matchExpressions: [{key: app, operator: Exists}]}], ` + port80 + `}]`)),
			"default/me>default/a 80/tcp", "192.0.2.1>default/me 80/tcp",
		},
		"a requirement in a deny": {cnp(`egress: [{toEntities: [all]}], egressDeny: [{toRequires: [{matchLabels: {app: a}}]}]`),
			"default/me>default/a 22/tcp", "default/me>default/b 22/tcp"},
		"requests": {cnp(from(`ingress: [{` + podA + `}, {` + on80(`rules: {http: [`+secret+`]}`) + `}]`)),
			"default/a>default/me 22/tcp", "default/a>default/me 80/tcp/secret"},
		"requests of a whole rule": {
			cnp(from(`ingress: [{` + all + `}, {authentication: {}, ` + on80(`rules: {http: [{path: /public}]}`) + `}]`)),
			"default/b>default/me 80/tcp/secret", "default/a>default/me 80/tcp/secret",
		},
		"an unknown field": {
			cnp(from(`tier: 1, ingress: [{` + podA + `}]`)), "default/me>default/a 80/tcp", "default/a>default/me 80/tcp",
		},
		"an unknown field of log": {
			cnp(from(`log: {level: 1}, ingress: [{` + podA + `}]`)), "default/a>default/me 80/tcp", "default/b>default/me 80/tcp",
		},
		"a source in the subject": {
			strings.Replace(cnp(from(`ingress: [{`+podA+`}]`)), `me}`, `me}, matchExpressions: [{key: "cidr:x", operator: DoesNotExist}]`, 1),
			"default/a>default/me 80/tcp", "default/b>default/me 80/tcp",
		},
		"a NetworkPolicy": {
			`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, spec: {podSelector: {matchLabels: {app: me}},
			ingress: [{from: [{ipBlock: {cidr: "::ffff:192.0.2.0/120"}}]}, {from: [{podSelector: {matchLabels: {app: a}}}]}]}}`,
			"default/a>default/me 80/tcp", "default/b>default/me 80/tcp",
		},
	} {
		r := reduced(t, strings.ReplaceAll(c.manifest, "\t", " "))
		if open := small.open(t, r.Policy); !open[c.open] || open[c.closed] {
			t.Errorf("%s: %q is open: %t; %q is open: %t: %s", name, c.open, open[c.open], c.closed, open[c.closed], r.Policy.Set.Manifest)
		}
	}
}

func TestASecretOfTheOwnNamespaceIsNotReduced(t *testing.T) {
	t.Parallel()
	own := strings.Replace(secret, "namespace: other", "namespace: default", 1)
	manifest := cnp(strings.ReplaceAll(`ingress: [{`+on80(`rules: {http: [`+own+`]}`)+`}]`, "PEER", "from"))
	r, err := Parse(toJSON(t, manifest), policy.Options{})
	if err != nil || len(r.Changes) > 0 {
		t.Fatalf("changes %q, error %v", r.Changes, err)
	}
	header := r.Policy.Set.Specs[0].Ingress[0].Ports[0].Http.Rules[0].Headers[0]
	if header.Secret != "default/s" {
		t.Errorf("the header takes its value from %q", header.Secret)
	}
}

func TestRulesForNodes(t *testing.T) {
	t.Parallel()
	const head = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, ` +
		`metadata: {name: p}, specs: [{nodeSelector: {matchLabels: {"%s:rack": x}}, %s}]}`
	got := reduced(t, fmt.Sprintf(head, "node", `egress: [{toFQDNs: [{matchName: a.example}]}, {toEntities: [host]}], `+
		`ingress: [{toPorts: [{ports: [{port: ssh}]}]}], ingressDeny: [{fromEntities: [world], toPorts: [{ports: [{port: ssh}]}]}]`))
	want := whole(t, fmt.Sprintf(head, "k8s", `egress: [{}, {toEntities: [host]}], ingress: [{}], ingressDeny: [{fromEntities: [world]}]`))
	if !proto.Equal(got.Policy.Set.Specs[0], want.Set.Specs[0]) {
		t.Errorf("reduced to %s", got.Policy.Set.Manifest)
	}
}

func TestInvalidPoliciesAreNotReduced(t *testing.T) {
	t.Parallel()
	const lacking = `{authentication: {mode: required}}`
	for _, spec := range []string{
		`ingress: [` + lacking + `, {fromEntities: [moon]}]`,
		`ingress: [` + lacking + `, null]`,
		`ingress: [{fromNodes: [{}], fromEntities: [host]}]`,
		`ingress: [{toPorts: [7], authentication: {}}]`,
		`ingress: [{fromRequires: [{matchExpressions: [{key: a, operator: in}]}]}]`,
		`ingress: [` + lacking + `], ingresDeny: [{fromEntities: [all]}]`,
		`ingress: [` + lacking + `], nodeSelector: {}`,
		`ingress: ` + lacking,
	} {
		if r, err := Parse(toJSON(t, cnp(spec)), policy.Options{}); err == nil {
			t.Errorf("%s is reduced to %s", spec, r.Policy.Set.Manifest)
		}
	}
}

// strip removes all fields that varve lacks, which makes allow rules wider and deny rules narrower.
func strip(v any, denies bool) {
	switch v := v.(type) {
	case []any:
		for _, item := range v {
			strip(item, denies)
		}
	case object:
		for key, value := range v {
			if lacking.MatchString(key) || (denies && strings.HasSuffix(key, "Groups")) {
				delete(v, key)
			}
			if key != "matchLabels" {
				strip(value, denies || strings.HasSuffix(key, "Deny"))
			}
		}
		if v["protocol"] == "VRRP" {
			v["protocol"], v["port"] = "SCTP", "1"
		}
		if v["terminatingTLS"] == nil && v["rules"] != nil {
			delete(v, "serverNames")
		}
	}
}

var lacking = regexp.MustCompile(`^(kafka|l7|l7proto|listener|\w+TLS|secret|mismatch|authentication|\w+Requires|role|HTTP|cidrGroupRef)$`)

// probesOf has a pod for each selector of a policy, and tries each of its ports.
func probesOf(p *policy.Policy) probeSet {
	w := probeSet{ports: []string{"1/tcp"}}
	seen := map[string]bool{}
	add := func(s *policy.Selector) {
		if s == nil || seen[s.String()] {
			return
		}
		seen[s.String()] = true
		n := len(w.pods) + 1
		w.pods = append(w.pods, testevent.Endpoint("n1", fmt.Sprint("p", n), byte(n), func(e *eventpb.EndpointCreated) {
			for _, r := range regexp.MustCompile(`\w+:([^ ,]+) in \(([^,)]*)`).FindAllStringSubmatch(s.String(), -1) {
				e.Labels[r[1]] = r[2]
				if r[1] == policy.KeyNamespace {
					e.Ref.Namespace = r[2]
				}
			}
		}))
	}
	for i := range p.Specs {
		add(&p.Specs[i].Subject)
		for _, rule := range p.Specs[i].Rules {
			for j := range rule.Peers {
				add(rule.Peers[j].Selector)
			}
			for _, port := range rule.Ports {
				text := fmt.Sprintf("%d/%s", max(port.First, 1), strings.ToLower(policy.ProtocolName(port.Protocol)))
				if !slices.Contains(w.ports, text) {
					w.ports = append(w.ports, text)
				}
			}
		}
	}
	return w
}

// Each policy of a folder that varve does not enforce as a whole must be reduced, unless it is invalid without
// the unsupported fields too. It must isolate, and allow no more than without these fields.
func TestCorpus(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob(filepath.Join(*corpus, "*.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	checked := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, document := range regexp.MustCompile(`(?m)^---.*$`).Split(string(text), -1) {
			var o object
			if err := yaml.Unmarshal([]byte(document), &o); err != nil || o == nil {
				continue
			}
			manifest, _ := json.Marshal(o)
			r, err := Parse(manifest, policy.Options{})
			if err == nil && len(r.Changes) == 0 {
				continue
			}
			strip(o, false)
			manifest, _ = json.Marshal(o)
			bound, _, invalid := policy.Parse("", manifest, policy.Options{})
			if (err == nil) != (invalid == nil) {
				t.Errorf("%s: reducing gives %v, but without the unsupported fields: %v", file, err, invalid)
			}
			if err != nil || invalid != nil {
				t.Logf("%s is invalid: %.200v", filepath.Base(file), err)
				continue
			}
			checked++
			t.Logf("%s: %s", filepath.Base(file), r.Changes[0])
			for i, spec := range bound[0].Specs {
				if got := r.Policy.Specs[i]; got.DefaultDeny != spec.DefaultDeny || got.Subject.String() != spec.Subject.String() {
					t.Errorf("%s: spec %d isolates %s in %v", file, i, got.Subject, got.DefaultDeny)
				}
			}
			w := probesOf(bound[0])
			if wider := onlyIn(w.open(t, r.Policy), w.open(t, bound[0])); len(wider) > 0 {
				t.Errorf("%s: wider: %q", file, wider)
			}
		}
	}
	if checked == 0 {
		t.Errorf("%s has no policy to reduce", *corpus)
	}
}
