package intent

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// scene is a cluster with some connections. A party is "NAMESPACE/APP", an entity, a CIDR or a DNS name.
type scene struct {
	*memlog.Log
	t    testing.TB
	in   Input
	pods byte
}

func newScene(t *testing.T, pods ...string) *scene {
	s := &scene{Log: memlog.New(t, "default"), t: t}
	s.Node("n1", testevent.Node("n1"))
	for _, name := range pods {
		s.start(name)
	}
	return s
}

func party(words string) suggest.Party {
	namespace, app, isPod := strings.Cut(words, "/")
	switch _, err := netip.ParsePrefix(words); {
	case err == nil:
		return suggest.Party{CIDR: words}
	case isPod:
		return suggest.Party{Workload: &suggest.Workload{Namespace: namespace, Labels: map[string]string{"app": app}}}
	case strings.Contains(words, "."):
		return suggest.Party{DNSName: words}
	}
	return suggest.Party{Entity: words}
}

func (s *scene) start(words string) *eventpb.EndpointCreated {
	w := party(words).Workload
	s.pods++
	e := testevent.Endpoint("n1", fmt.Sprint(w.Labels["app"], "-", s.pods), s.pods, func(e *eventpb.EndpointCreated) {
		e.Ref.Namespace, e.Labels = w.Namespace, w.Labels
	})
	s.Node("n1", e)
	return e.GetEndpointCreated()
}

func (s *scene) stop(e *eventpb.EndpointCreated) {
	deleted := &eventpb.EndpointDeleted{Ref: e.Ref, Incarnation: e.Incarnation}
	s.Node("n1", &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: deleted}})
}

func (s *scene) service(words, app string, port, target uint32, change func(*eventpb.ServiceSet)) {
	namespace, name, _ := strings.Cut(words, "/")
	s.pods++
	set := &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: namespace, Name: name}, Type: eventpb.ServiceType_CLUSTER_IP,
		ClusterIps: [][]byte{{10, 96, 0, s.pods}}, Selector: map[string]string{"app": app}, SelectEndpoints: true,
		Ports: []*eventpb.ServicePort{{Protocol: uint32(policy.ProtoTCP), Port: port, TargetPort: target}},
	}
	if change != nil {
		change(set)
	}
	s.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
}

func (s *scene) withDNS() *scene {
	s.start("kube-system/dns")
	s.service("kube-system/kube-dns", "dns", 53, 53, func(x *eventpb.ServiceSet) { x.Ports[0].Protocol = uint32(policy.ProtoUDP) })
	return s
}

func public(x *eventpb.ServiceSet) {
	x.Type, x.Ports[0].NodePort = eventpb.ServiceType_NODE_PORT, 30080
}

// saw adds a connection, over UDP if its port is 53.
func (s *scene) saw(from, to string, port uint32) *Connection {
	f := suggest.Flow{From: party(from), To: party(to), Protocol: "TCP", Port: port}
	f.Evidence = suggest.Evidence{Count: 2, FirstNS: 1, LastNS: 5}
	if port == dnsPort {
		f.Protocol = "UDP"
	}
	s.in.Connections = append(s.in.Connections, Connection{Flow: f, Allowed: true})
	return &s.in.Connections[len(s.in.Connections)-1]
}

func (s *scene) plan() *Plan {
	s.in.View = s.View()
	s.in.Events = func(yield func(*eventpb.Event) bool) {
		for _, r := range s.Records {
			if e, err := log.Unmarshal(r.Event); err != nil || !yield(e) {
				return
			}
		}
	}
	return New(s.in)
}

// wantNeeds compares those of the namespace shop.
func (s *scene) wantNeeds(want ...string) {
	s.t.Helper()
	var got []string
	for n := range s.plan().Needs() {
		if n.Namespace() == "shop" {
			got = append(got, strings.NewReplacer("shop/", "", "app=", "", "/TCP", "").Replace(n.Text))
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if diff := cmp.Diff(want, got); diff != "" {
		s.t.Errorf("(-want +got):\n%s", diff)
	}
}

func (s *scene) enforce(spec string) {
	const head = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p, namespace: shop}, spec: "
	s.Admin(testevent.Policies(s.t, head+spec+"}")...)
}

func TestAPublicServiceAdmitsTheNextCustomer(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/web")
	s.service("shop/web", "web", 80, 8080, public)
	s.saw("203.0.113.1/32", "shop/web", 8080)
	s.saw("203.0.113.2/32", "shop/web", 22)
	s.wantNeeds("web from 0.0.0.0/0 8080", "web from ::/0 8080", "web from 203.0.113.2/32 22")

	s.enforce("{podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 203.0.113.0/24}}]}]}")
	s.wantNeeds("web from 203.0.113.1/32 8080", "web from 203.0.113.2/32 22")
}

func TestWhatWasClosedSinceStaysClosed(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/web", "shop/db")
	s.saw("shop/web", "shop/db", 5432)
	s.saw("shop/web", "shop/db", 22)
	s.saw("shop/db", "192.0.2.1/32", 22)
	s.saw("shop/db", "backup.example.com", 443)
	s.enforce(`{podSelector: {matchLabels: {app: db}}, ingress: [{ports: [{port: 5432}]}],
		egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 443}]}]}`)
	s.wantNeeds("web to db 5432", "db from web 5432", "db to backup.example.com 443")
}

func TestAllowingAllIsNoDefaultDeny(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/web")
	for rules, want := range map[string]bool{"ingress: [{}], egress: [{}]": false, "egress: [{}]": false, "egress: []": true} {
		s.enforce("{podSelector: {}, policyTypes: [Ingress, Egress], " + rules + "}")
		if got := s.plan().IsDefaultDeny("shop"); got != want {
			t.Errorf("%s: %t", rules, got)
		}
	}
}

func TestAServiceThatBecomesPublicIsNoticed(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/web", "shop/db")
	s.saw("shop/web", "shop/db", 5432)
	s.service("shop/db", "db", 80, 8080, public)
	f, err := s.plan().Open([]File{{"db.yaml", firstDB}})
	if err != nil || !strings.Contains(fmt.Sprint(f.ClosedEntrances("shop")), "Service shop/db is public") {
		t.Errorf("%v: %v", err, f.ClosedEntrances("shop"))
	}
	s.enforce("{podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}")
	if got := s.plan().Warnings; !strings.Contains(fmt.Sprint(got), "Service shop/db is public, but") {
		t.Errorf("warnings: %v", got)
	}
}

func TestDeadServersOutsideMakeNoScanner(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/worker", "shop/queue")
	for i := range 2 * scanTargets {
		s.saw("shop/worker", fmt.Sprintf("192.0.2.%d/32", i), 443).Unanswered = true
	}
	s.saw("shop/worker", "shop/queue", 5672)
	s.wantNeeds("worker to queue 5672", "queue from worker 5672")
}

func TestACopyInTheFolderIsRefused(t *testing.T) {
	t.Parallel()
	_, err := newScene(t).plan().Open([]File{{"old/db.yaml", firstDB}, {"shop/db.yaml", firstDB}})
	if !strings.Contains(fmt.Sprint(err), "old/db.yaml") {
		t.Error(err)
	}
}

func TestDNSIsOneRuleUnlessItIsLimited(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/web", "shop/db").withDNS()
	query := s.saw("shop/web", "kube-system/dns", 53)
	s.wantNeeds("* to kube-system/dns 53", "* to kube-system/dns 53/UDP")
	query.From.Only = &suggest.Content{DNS: []suggest.Name{{Name: "a.example.com"}}}
	s.wantNeeds("web to kube-system/dns 53", "web to kube-system/dns 53/UDP")
}

func TestServersOutside(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/literal", "shop/blind", "shop/named").withDNS()
	for _, client := range []string{"shop/literal", "shop/blind", "shop/named"} {
		s.saw(client, "198.51.100.1/32", 443)
	}
	s.saw("shop/blind", "kube-system/dns", 53)
	s.saw("shop/blind", "192.168.1.1/32", 5432)
	s.saw("shop/named", "kube-system/dns", 53)
	watched := s.saw("shop/named", "kube-system/dns", 53)
	watched.From.Only, watched.Evidence.FirstNS = &suggest.Content{DNS: []suggest.Name{{Pattern: "*"}}}, 9
	s.saw("shop/named", "api.example.com", 443)
	s.wantNeeds("* to kube-system/dns 53", "* to kube-system/dns 53/UDP", "literal to 198.51.100.1/32 443",
		"blind to 0.0.0.0/0 443", "blind to ::/0 443", "blind to 192.168.1.1/32 5432",
		"named to api.example.com 443", "named to kube-system/dns 53", "named to kube-system/dns 53/UDP")
}

func TestNodes(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/web", "shop/hook")
	s.service("shop/hook", "hook", 443, 9443, nil)
	s.saw("host", "shop/web", 8081)
	s.saw("host", "shop/hook", 9443)
	s.saw("shop/web", "host", 10250)
	s.saw("shop/web", "kube-apiserver", 6443)
	s.saw("shop/hook", "host", 80).To.CIDR = "169.254.20.10/32"
	s.wantNeeds("hook from remote-node 9443", "hook to host 80", "web to host 10250", "web to remote-node 10250", "web to kube-apiserver 6443")
}

func TestAScraperHasOneRule(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/scraper", "shop/web", "a/x", "b/x", "c/x")
	for _, target := range []string{"shop/web", "a/x", "b/x", "c/x"} {
		s.saw("shop/scraper", target, 9090)
	}
	s.wantNeeds("scraper to any pod 9090", "web from scraper 9090")
}

func TestAScannerGetsOnlyWhatItUsesOften(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/scanner", "shop/db", "shop/web")
	for port := range uint32(scanTargets) {
		s.saw("shop/scanner", "shop/db", 20+port).Unanswered = true
	}
	s.saw("shop/scanner", "shop/db", 5432)
	s.saw("shop/scanner", "shop/web", 80).Evidence.Count = 100
	s.saw("shop/web", "shop/db", 3306).Unanswered = true
	s.wantNeeds("scanner to web 80", "web from scanner 80")
	if p := s.plan(); !p.IsNoise("shop/app=scanner", "shop/app=db", "5432/tcp") || p.IsNoise("shop/app=scanner", "shop/app=web", "80/tcp") {
		t.Error("only the scan is noise")
	}
}

func TestWhatIsGoneGetsNoRule(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/db")
	s.service("shop/idle", "idle", 80, 80, nil)
	for _, name := range []string{"shop/debug", "shop/cron", "shop/cron", "shop/idle"} {
		s.stop(s.start(name))
		s.saw(name, "shop/db", 5432)
	}
	s.wantNeeds("cron to db 5432", "db from cron 5432", "idle to db 5432", "db from idle 5432")
}

func TestFlaggersCanaryHasTheRulesOfThePrimary(t *testing.T) {
	t.Parallel()
	s := newScene(t, "shop/web-primary")
	s.service("shop/web-primary", "web-primary", 80, 80, nil)
	s.service("shop/web-canary", "web", 80, 80, nil)
	s.saw("remote-node", "shop/web-primary", 80)
	s.wantNeeds("web-primary from remote-node 80", "web from remote-node 80")
}

// update completes a folder, and changes it.
func (s *scene) update(files map[string]string) (*Folder, []Change) {
	s.t.Helper()
	var all []File
	for path, text := range files {
		all = append(all, File{path, text})
	}
	f, err := s.plan().Open(all)
	if err == nil {
		err = f.Complete()
	}
	if err != nil {
		s.t.Fatal(err)
	}
	for _, c := range f.Changes() {
		files[c.Path] = c.Text
	}
	return f, f.Changes()
}

const firstDB = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: seen-db
  namespace: shop
spec:
  podSelector: {matchLabels: {app: db}}
  policyTypes: [Ingress, Egress]
  ingress:
    # seen 2 times, last on 1970-01-01
    - from:
        - podSelector: {matchLabels: {app: web}}
      ports: [{port: 5432, protocol: TCP}]
`

func TestASecondRunKeepsTheEdits(t *testing.T) {
	t.Parallel()
	added := "    # seen 2 times, last on 1970-01-01\n    - from:\n        - podSelector: {matchLabels: {app: api}}\n" +
		"      ports: [{port: 5432, protocol: TCP}]\n"
	head, _, _ := strings.Cut(firstDB, "  ingress:")
	commented := "# mine\n\n" + strings.Replace(firstDB, "seen-db", "database  # renamed", 1) + "      # why\n"
	wide := head + "  ingress:\n  - from: [{podSelector: {}}]\n"
	inFlow := "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: seen-db, namespace: shop}, " +
		"spec: {podSelector: {matchLabels: {app: db}}}}\n"
	second := strings.NewReplacer("seen-db", "seen-db-2", ", Egress", "").Replace(head) + "  ingress:\n" + added
	crlf := strings.NewReplacer("\n", "\r\n")
	for name, c := range map[string]struct{ edited, want string }{
		"comments":       {commented + "\n# the end\n", commented + added + "\n# the end\n"},
		"a deleted rule": {head + "  ingress: []\n", head + "  ingress:\n" + added},
		"no section":     {head, head + "  ingress:\n" + added},
		"a wider rule":   {wide, wide},
		"flow style":     {inFlow, inFlow + "---\n" + second},
		"Windows":        {crlf.Replace(firstDB), crlf.Replace(firstDB + added)},
	} {
		s, files := newScene(t, "shop/web", "shop/db", "shop/api"), map[string]string{}
		s.saw("shop/web", "shop/db", 5432)
		s.update(files)
		if diff := cmp.Diff(firstDB, files["shop/db.yaml"]); diff != "" || len(files) != 4 {
			t.Fatalf("%d files; (-want +got):\n%s", len(files), diff)
		}
		files["shop/db.yaml"] = c.edited
		delete(files, "shop/web.yaml")
		if _, changes := s.update(files); changes != nil {
			t.Errorf("%s: nothing is new, but: %v", name, changes)
		}
		s.saw("shop/api", "shop/db", 5432)
		s.update(files)
		if diff := cmp.Diff(c.want, files["shop/db.yaml"]); diff != "" || files["shop/web.yaml"] != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestACronJobStaysOpenUntilItHasRun(t *testing.T) {
	t.Parallel()
	s, files := newScene(t, "shop/web", "shop/db"), map[string]string{}
	s.saw("shop/web", "shop/db", 5432)
	s.in.HasControllers = true
	s.in.Controllers = []orchestrator.Controller{
		{Kind: "CronJob", Namespace: "shop", Name: "backup", Labels: map[string]string{"app": "web"}, Schedule: "0 2 * * *"},
		{Kind: "CronJob", Namespace: "shop", Name: "paused", Schedule: "0 2 * * *", Suspended: true},
	}
	s.update(files)
	if text := files["shop/unseen-backup.yaml"]; !strings.Contains(text, "job-name, operator: Exists") || len(s.plan().Unseen) != 1 {
		t.Errorf("%v:\n%s", s.plan().Unseen, text)
	}
	s.saw("shop/web", "shop/db", 5432).From.Workload.Labels["batch.kubernetes.io/job-name"] = "backup-29000000"
	if f, _ := s.update(files); !strings.Contains(fmt.Sprint(f.Warnings), "unseen-backup.yaml: its workload has run") {
		t.Errorf("warnings: %v", f.Warnings)
	}
}

func TestAnUnusedRuleIsMarkedOnce(t *testing.T) {
	t.Parallel()
	f, err := newScene(t).plan().Open([]File{{"shop/db.yaml", firstDB}})
	if err != nil {
		t.Fatal(err)
	}
	p := f.files[0].policies[0]
	unused := []UnusedRule{{p.Ref, p.Specs[0].Rules[0], "idle"}}
	want := strings.Replace(firstDB, "    - from", "    # UNUSED: idle; delete this rule?\n    - from", 1)
	for _, step := range []struct {
		unused []UnusedRule
		want   string
	}{{unused, want}, {unused, want}, {nil, firstDB}} {
		if err := f.MarkUnused(step.unused); err != nil || f.files[0].Text != step.want {
			t.Errorf("%v:\n%s", err, f.files[0].Text)
		}
	}
}

func FuzzOpen(f *testing.F) {
	f.Add(firstDB)
	f.Fuzz(func(t *testing.T, text string) {
		s := newScene(t, "shop/api", "shop/db")
		s.saw("shop/api", "shop/db", 5432)
		folder, err := s.plan().Open([]File{{"shop/db.yaml", text}})
		if err == nil && folder.Complete() == nil && len(folder.Changes()) == 0 {
			t.Error("a first run writes at least the ledger")
		}
	})
}
