package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict/finding"
)

// someRules draws a policy for the pods of an app. Its rules tell pods and addresses apart.
func someRules(t *rapid.T, name string) string {
	peers := []string{
		`Endpoints: [{matchLabels: {app: web}}]`, `Endpoints: [{matchLabels: {app: db}}]`, `Entities: [world]`, `Entities: [all]`,
		`CIDR: [0.0.0.0/0]`, `CIDR: [0.0.0.0/1, 128.0.0.0/1]`, `CIDR: [198.51.100.0/24]`, `CIDR: [128.0.0.0/1]`,
		`CIDRSet: [{cidr: 0.0.0.0/0, except: [198.51.100.128/25]}]`,
	}
	var sections []string
	for _, section := range rapid.Permutation([]string{"ingress", "egress", "ingressDeny", "egressDeny"}).Draw(t, "sections")[:2] {
		side := map[byte]string{'i': "from", 'e': "to"}[section[0]]
		ports := rapid.SampledFrom([]string{"", `, toPorts: [{ports: [{port: "80"}]}]`, `, toPorts: [{ports: [{port: "81"}]}]`}).Draw(t, "ports")
		sections = append(sections, fmt.Sprintf("%s: [{%s%s%s}]", section, side, rapid.SampledFrom(peers).Draw(t, "peer"), ports))
	}
	const manifest = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy,
  metadata: {name: %s, annotations: {policy.varve.net/audit-mode: %s}}, spec: {endpointSelector: {matchLabels: {app: %s}}, %s}}`
	mode := rapid.SampledFrom([]string{"Disabled", "Disabled", "Enabled"}).Draw(t, "audit mode")
	return fmt.Sprintf(manifest, name, mode, rapid.SampledFrom([]string{"web", "db"}).Draw(t, "app"), strings.Join(sections, ", "))
}

// outside has an address in each range that someRules tells apart.
var outside = []string{"9.9.9.9", "203.0.113.7", "198.51.100.1", "198.51.100.200"}

// agreedCode returns the exit code of all commands that judge a connection.
func agreedCode(t *testing.T, log, from, to, port string) int {
	codes, said := map[int]bool{}, ""
	code := 0
	for _, command := range []string{"audit why", "audit bisect", "policy verdict"} {
		r := varve(t, nil, "", append(strings.Fields(command), "--from", from, "--to", to, "--port", port, "--log", log)...)
		code, codes[r.code] = r.code, true
		said += fmt.Sprintf("%s: exit code %d\n%s%s", command, r.code, r.stdout, r.stderr)
	}
	if len(codes) > 1 || !slices.Contains([]int{finding.ExitWell, finding.ExitBroken, finding.ExitUndecided}, code) {
		t.Fatalf("%s -> %s:%s\n%s", from, to, port, said)
	}
	return code
}

// codeOfSet returns the exit code that the answers for the members of the world demand.
func codeOfSet(member func(address string) int) int {
	first := member(outside[0])
	if slices.ContainsFunc(outside[1:], func(address string) bool { return member(address) != first }) {
		return finding.ExitUndecided
	}
	return first
}

func TestTheCommandsAgreeAboutEachConnection(t *testing.T) {
	t.Parallel()
	seen := map[int]int{}
	for seed := range 12 {
		s := newStory(t)
		s.serve("db")
		before := s.save(t)
		manifests := rapid.Custom(func(t *rapid.T) string { return someRules(t, "a") + "\n---\n" + someRules(t, "b") }).Example(seed)
		s.add(eventpb.Role_ROLE_ADMIN, "alpha", testevent.Policies(t, manifests)...)
		after := s.save(t)
		changes := false
		for _, c := range [][3]string{{"web", "db-0", "80"}, {"web", "db-0", "81"}, {"web", "service:db", "80"}, {"db-0", "web", "gre"}} {
			code := agreedCode(t, after, c[0], c[1], c[2])
			changes = changes || code != agreedCode(t, before, c[0], c[1], c[2])
		}
		for _, ends := range []func(string) (from, to string){
			func(other string) (string, string) { return other, "db-0" },
			func(other string) (string, string) { return "web", other },
		} {
			ask := func(other string) int {
				from, to := ends(other)
				return agreedCode(t, after, from, to, "80")
			}
			got, want := ask("world"), codeOfSet(ask)
			seen[got]++
			if got != want {
				t.Errorf("the world has the exit code %d, and its addresses demand %d:\n%s", got, want, manifests)
			}
		}
		file := filepath.Join(t.TempDir(), "new.yaml")
		if err := os.WriteFile(file, []byte(manifests), 0o600); err != nil {
			t.Fatal(err)
		}
		r := varve(t, nil, "", "policy", "diff", t.TempDir(), file, "--no-flows", "--log", before)
		if changes && r.code != finding.ExitBroken {
			t.Errorf("a verdict changes, and policy diff exits with %d:\n%s%s%s", r.code, r.stdout, r.stderr, manifests)
		}
	}
	if len(seen) < 3 {
		t.Errorf("the policies prove too little: the world had only the exit codes %v", seen)
	}
}

func TestAVerdictAboutASetSaysWhichMembersPass(t *testing.T) {
	t.Parallel()
	s := newStory(t)
	admit := func(from string) {
		const manifest = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: outside},
  spec: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [%s]}]}}`
		s.add(eventpb.Role_ROLE_ADMIN, "alpha", testevent.Policies(t, fmt.Sprintf(manifest, from))...)
	}
	const ask = "policy verdict --to db-0 --port 80 --from "
	s.want(ask+"world", 1, "denied reserved:world")
	admit("{ipBlock: {cidr: 0.0.0.0/1}}, {ipBlock: {cidr: 128.0.0.0/1}}")
	s.want(ask+"reserved:world", 0, "allowed reserved:world")
	admit("{ipBlock: {cidr: 198.51.100.0/24, except: [198.51.100.0/28]}}")
	s.want(ask+"world", 4, "undecided", "allowed for the rest of 198.51.100.0/24; denied for the rest of 0.0.0.0/0, 198.51.100.0/28")
	s.add(eventpb.Role_ROLE_ADMIN, "alpha", testevent.Policies(t, `{apiVersion: cilium.io/v2alpha1, kind: CiliumCIDRGroup,
  metadata: {name: office}, spec: {externalCIDRs: [203.0.113.0/24]}}
---
{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: office},
  spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [{fromCIDRSet: [{cidrGroupRef: office}]}]}}`)...)
	s.want("audit why --from world --to db-0 --port 80", 4, "undecided", "203.0.113.0/24; denied")
	s.start(newWeb, "other")
	s.want(ask+"deploy/web", 1, "denied", "Other pods pass: default/"+oldWeb)
}

func TestAPolicyInAuditModeIsNotShownAsEnforced(t *testing.T) {
	t.Parallel()
	s := newStory(t)
	s.add(eventpb.Role_ROLE_ADMIN, "alpha", testevent.Policies(t, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy,
  metadata: {name: trial, annotations: {policy.varve.net/audit-mode: Enabled}},
  spec: {endpointSelector: {matchLabels: {app: db}}, ingressDeny: [{fromEntities: [all]}]}}`)...)
	s.want("policy list", 0, "trial", "audit mode: not enforced")
	s.want("policy get cnp/default/trial", 0, "audit mode: not enforced")
	s.want("policy get np/default/db", 0, "!audit mode")
	s.want("audit why --from web --to db-0 --port 80 -o wide", 0, "audit mode lets it pass", "ingress default/db-0 audit")
}

func TestAPolicyThatItsEndpointsDoNotEnforceIsMarked(t *testing.T) {
	t.Parallel()
	s := newStory(t)
	s.want("policy list", 0, "db", "!not enforced")
	s.stop("db-0")
	s.fact(testevent.Endpoint("alpha", "db-1", 101, func(e *eventpb.EndpointCreated) { e.Labels["app"], e.PolicyAuditMode = "db", true }))
	s.want("policy list", 0, "1 (audit mode: not enforced)")
	s.start("db-2", "db")
	s.want("policy list", 0, "2 (audit mode: not enforced on 1)")
	setNode := func(change func(*eventpb.NodeJoined)) {
		s.fact(testevent.Node("alpha", func(n *eventpb.NodeJoined) { n.EndpointCidrs = []string{"10.0.0.0/24"} }, change))
	}
	setNode(func(n *eventpb.NodeJoined) { n.PolicyAuditMode = true })
	s.want("policy get np/default/db", 0, "(audit mode: not enforced)")
	setNode(func(n *eventpb.NodeJoined) { n.EnablePolicy = "never" })
	s.want("policy list", 0, "2 (audit mode, --enable-policy=never: not enforced)")
}

func TestADiffThatOnlyCutsGREIsAChange(t *testing.T) {
	t.Parallel()
	const pod = "{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {app: a}}, spec: {containers: [{name: c, image: x}]}}\n"
	const bans = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: bans},
  spec: {endpointSelector: {matchLabels: {app: a}}, enableDefaultDeny: {ingress: false}, ingressDeny: [{fromEndpoints: []}]}}`
	old := filepath.Join(t.TempDir(), "old.yaml")
	if err := os.WriteFile(old, []byte(pod), 0o600); err != nil {
		t.Fatal(err)
	}
	r := varve(t, nil, pod+"---\n"+bans, "policy", "diff", old, "-", "-o", "json")
	if r.code != finding.ExitBroken || !strings.Contains(r.stdout, `"differs": true`) {
		t.Errorf("exit code %d:\n%s%s", r.code, r.stdout, r.stderr)
	}
}

func TestASetOfNodesGetsTheAnswerOfItsNodes(t *testing.T) {
	t.Parallel()
	s := newStory(t)
	s.add(eventpb.Role_ROLE_NODE, "beta", testevent.Node("beta", func(n *eventpb.NodeJoined) {
		n.EndpointCidrs, n.Addresses = []string{"10.0.1.0/24"}, [][]byte{{192, 0, 2, 2}}
	}))
	parsed, err := servicespec.Parse("test", []byte(`{apiVersion: v1, kind: Service, metadata: {name: db},
  spec: {type: NodePort, clusterIP: 10.96.0.31, selector: {app: db}, ports: [{port: 81, nodePort: 30080}]}}`))
	if err != nil {
		t.Fatal(err)
	}
	s.add(eventpb.Role_ROLE_ADMIN, "alpha", &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: parsed.Services[0]}})
	for _, from := range []string{"web", "198.51.100.1", "world"} {
		if code := agreedCode(t, s.save(t), from, "remote-node", "30080"); code != finding.ExitBroken {
			t.Errorf("%s to a node port whose backend denies it: exit code %d", from, code)
		}
	}
}
