package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

func closedIn(namespace, name string) string {
	return fmt.Sprintf("--- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, "+
		"metadata: {name: %s, namespace: %q}, spec: {podSelector: {}}}\n", name, namespace)
}

func namespaceWith(name, labels string) string {
	return fmt.Sprintf("--- {apiVersion: v1, kind: Namespace, metadata: {name: %s, labels: {%s}}}\n", name, labels)
}

func serviceWith(name, metadata, spec string) string {
	return fmt.Sprintf("--- {apiVersion: v1, kind: Service, metadata: {name: %s, namespace: shop, %s}, spec: {%s}}\n", name, metadata, spec)
}

func poolWith(name, cidr string) string {
	return fmt.Sprintf("--- {apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: %s}, spec: {blocks: [{cidr: %s}]}}\n",
		name, cidr)
}

func TestApplyNamesTheCommit(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	top := folderWith(t, map[string]string{
		"base/kustomization.yaml": "resources: [p.yaml]", "base/p.yaml": closedIn("shop", "a"),
		"prod/kustomization.yaml": "resources: [../base]", "other.yaml": "a: b",
	})
	commit, dir := commitAll(t, top), filepath.Join(top, "prod")
	writeFiles(t, top, map[string]string{"other.yaml": "a: c", "prod/comment.md": "text"})
	s.want(exit.Yes, "apply "+dir, "policy/np/shop/a created", "commit "+commit[:12]+": 1 created")
	s.want(exit.Yes, "log tail", "restore/apply-"+commit[:7])
	s.want(exit.No, "audit why --from shop/web --to shop/db --port 80", "applied the set", "/prod", commit[:12])
	s.want(exit.No, "audit why --from shop/web --to shop/db --port 80 -o wide", "from commit "+commit+": sets policy/np/shop/a")

	writeFiles(t, top, map[string]string{"base/p.yaml": closedIn("shop", "b")})
	s.want(exit.Yes, "apply "+dir, "with uncommitted changes", "policy/np/shop/a kept")
	s.want(exit.Yes, "apply --prune --commit abcdef0 "+dir, "commit abcdef0: 1 deleted")
	s.want(exit.Usage, "apply --commit main "+dir, "--commit")
}

func TestOneBadFileChangesNothing(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	good := map[string]string{"a.yaml": closedIn("shop", "a")}
	s.want(exit.Yes, "apply "+folderWith(t, map[string]string{"old.yaml": closedIn("shop", "old")}))
	before := s.log.View().Revision()
	const slice = "--- {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: x}, addressType: IPv4}"
	for text, want := range map[string]string{
		"a: [": "not YAML",
		strings.Replace(closedIn("shop", "b"), "podSelector", "podSelectr", 1):                       "podSelectr",
		strings.Replace(closedIn("shop", "b"), "NetworkPolicy", "NetworkPolic", 1):                   "not supported",
		strings.Replace(closedIn("shop", "a"), "{}", "{matchLabels: {a: b}}", 1):                     "a.yaml:1, with other content",
		strings.Replace(namespaceWith("shop", "a: b"), "labels", "lables", 1):                        "unknown field",
		namespaceWith("shop", "'a b': c"):                                                            "a b",
		namespaceWith("Shop", ""):                                                                    "Shop",
		"--- {apiVersion: v1, kind: Node, metadata: {name: n9, labels: {a: b}}}":                     "is not in the cluster",
		"--- {apiVersion: v1, kind: Node, metadata: {name: n9}, spec: {taints: []}}":                 "remove taints",
		"--- {apiVersion: v1, kind: List, itmes: []}":                                                "itmes",
		"--- {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: x}}": "cannot be exported",
		slice: "label",
		serviceWith("x", "", "ports: [{port: 99999}]"):                "port",
		closedIn("${NAME}", "b"):                                      "NAME",
		poolWith("b", "192.0.2.0/28") + poolWith("c", "192.0.2.8/29"): "the pool c",
		serviceWith("y", "", "clusterIP: 10.96.0.9, ports: [{port: 1}]") +
			serviceWith("z", "", "clusterIP: 10.96.0.9, ports: [{port: 2}]"): "10.96.0.9",
	} {
		dir := folderWith(t, good)
		writeFiles(t, dir, map[string]string{"sub/z.yaml": "# first line\n" + text})
		s.want(exit.No, "apply --prune "+dir, "z.yaml:2", want, "nothing was changed")
		s.want(exit.Usage, "diff --prune "+dir, "z.yaml:2")
	}
	if now := s.log.View().Revision(); now != before {
		t.Errorf("the log is at revision %d, want %d", now, before)
	}
}

func TestPruneRefusesWhatItCannotRead(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	s.want(exit.Yes, "apply "+folderWith(t, map[string]string{"old.yaml": closedIn("shop", "old")}))
	before := s.log.View().Revision()
	s.want(exit.No, "apply --prune "+t.TempDir(), "has no files")
	s.want(exit.No,
		"apply --prune "+folderWith(t, map[string]string{"a.yaml": "# nothing", "b.yaml": deployment("web", "app: web", "")}), "no object")
	s.want(exit.Usage, "apply --prune --set= "+folderWith(t, map[string]string{"a.yaml": closedIn("shop", "a")}), "--set")
	for want, change := range map[string]func(dir string){
		"lower case":    func(dir string) { writeFiles(t, dir, map[string]string{"b.YAML": ""}) },
		"has no object": func(dir string) { writeFiles(t, dir, map[string]string{"b.yaml": "404: Not Found"}) },
		"is empty":      func(dir string) { writeFiles(t, dir, map[string]string{"b.yaml": ""}) },
		"remove the annotation": func(dir string) {
			writeFiles(t, dir, fluxWith("annotations: {kustomize.toolkit.fluxcd.io/reconcile: disabled}"))
		},
		"encrypted": func(dir string) { writeFiles(t, dir, map[string]string{"b.yaml.age": ""}) },
		"chart":     func(dir string) { writeFiles(t, dir, map[string]string{"c/Chart.yaml": "name: c"}) },
		"gone.yaml": func(dir string) {
			writeFiles(t, dir, map[string]string{"k/kustomization.yaml": "resources: [gone.yaml]"})
		},
		"leads nowhere": func(dir string) {
			if err := os.Symlink("../gone", filepath.Join(dir, "shared")); err != nil {
				t.Fatal(err)
			}
		},
		"submodule": func(dir string) {
			gitIn(t, dir, "update-index", "--add", "--cacheinfo", "160000,"+commitAll(t, dir)+",teams")
		},
		"sparse": func(dir string) {
			writeFiles(t, dir, map[string]string{"teams/b.yaml": closedIn("shop", "old")})
			commitAll(t, dir)
			gitIn(t, dir, "sparse-checkout", "set", "other")
		},
	} {
		dir := folderWith(t, map[string]string{"a.yaml": closedIn("shop", "a")})
		change(dir)
		s.want(exit.No, "apply --prune "+dir, want)
	}
	if now := s.log.View().Revision(); now != before {
		t.Errorf("the log is at revision %d, want %d", now, before)
	}
}

func TestPruneDeletesOnlyItsSet(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	first, second := t.TempDir(), t.TempDir()
	apply := func(flags, names string, texts ...string) {
		t.Helper()
		var text strings.Builder
		for name := range strings.FieldsSeq(names) {
			text.WriteString(closedIn("shop", name))
		}
		dir := first
		if strings.Contains(flags, "--set") {
			dir = second
		}
		writeFiles(t, dir, map[string]string{"p.yaml": text.String()})
		s.want(exit.Yes, flags+" "+dir, texts...)
	}
	has := func(want string) {
		t.Helper()
		if got := strings.ReplaceAll(strings.Join(s.streams(), " "), "policy/np/shop/", ""); got != want {
			t.Fatalf("the objects are %q, want %q", got, want)
		}
	}
	apply("policy apply", "adopted hand")
	apply("apply", "again adopted mine shared stays")
	apply("apply --set other", "shared theirs", "shared unchanged")
	s.want(exit.Yes, "policy delete np/shop/again")
	apply("policy apply", "again")
	apply("apply --prune", "stays", "shared kept: it is also in the set other")
	has("again hand shared stays theirs")

	apply("apply --prune --set renamed --take-over", "shared theirs", "records only which objects the set has")
	apply("apply --prune --set renamed", "theirs")
	has("again hand stays theirs")

	// A restore brings the membership back with the object.
	file := filepath.Join(t.TempDir(), "state.varve")
	s.want(exit.Yes, "snapshot save -f "+file)
	apply("apply --prune", "last")
	s.want(exit.Yes, "snapshot restore "+file)
	apply("apply --prune", "last")
	has("again hand last theirs")
}

func TestAnAdoptionIsNoCause(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	dir := folderWith(t, map[string]string{"p.yaml": closedIn("shop", "a")})
	s.want(exit.Yes, "policy apply "+dir)
	s.want(exit.Yes, "diff "+dir, "1 unchanged")
	s.want(exit.Yes, "apply "+dir, "policy/np/shop/a unchanged")
	if why := s.want(exit.No, "audit why --from shop/web --to shop/db --port 80 -o wide"); strings.Contains(why.stdout, "applies the set") {
		t.Errorf("it blames the apply:\n%s", why.stdout)
	}
	s.want(exit.Yes, "apply "+dir, "nothing was recorded")
	writeFiles(t, dir, map[string]string{"q.yaml": closedIn("bank", "b")})
	s.want(exit.Yes, "apply --prune --set new "+dir, "the set new is new", "name it with --set: ", dir)
	s.want(exit.No, "audit why --from shop/web --to bank/db --port 80 -o wide", "sets policy/np/bank/b, keeps policy/np/shop/a")
}

func TestApplyGivesANamespaceToObjectsWithout(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	files := map[string]string{
		"p.yaml": closedIn("", "a") + closedIn("bank", "b") + poolWith("lan", "192.0.2.0/28") +
			namespaceWith("shop", "a: b") + namespaceWith("shop", "c: d"),
		"off.yaml":        "---\n# kind of gone\n",
		".gitlab-ci.yml":  "stages: [deploy]",
		"deployment.yaml": deployment("web", "app: web", ""),
	}
	s.want(exit.Yes, "apply --prune -n shop "+folderWith(t, files), "policy/np/shop/a created",
		"policy/np/bank/b created", "1 Deployment", ".gitlab-ci.yml:1: is skipped")
	s.want(exit.Yes, "get namespace -o yaml", "a: b", "c: d")
}

// The pools must not give a service what a later one of the same folder names. A change keeps each VIP.
func TestApplyKeepsAddresses(t *testing.T) {
	t.Parallel()
	const spec = "type: LoadBalancer, selector: {app: web}, "
	service := func(s *realServer, name string) *fsm.Service {
		x, _ := s.log.View().Service(fsm.ServiceRef{Namespace: "shop", Name: name})
		return x
	}
	trial := startRealServer(t)
	trial.want(exit.Yes,
		"apply "+folderWith(t, map[string]string{"s.yaml": serviceWith("a", "", spec+"ports: [{port: 80}]")}), "lacks an address")
	named := fmt.Sprintf("clusterIP: %s, ports: [{port: 80, nodePort: %d}]",
		service(trial, "a").ClusterIPs[0], service(trial, "a").Set.Ports[0].NodePort)

	s := startRealServer(t)
	const sharing = "annotations: {lbipam.cilium.io/sharing-key: k}"
	z := serviceWith("z", sharing, spec+named) + serviceWith("y", sharing, spec+"ports: [{port: 81}]")
	s.want(exit.Yes, "apply --set all "+folderWith(t, map[string]string{
		"s.yaml": serviceWith("a", "", spec+"ports: [{port: 80}]") + z + poolWith("old", "192.0.2.8/29"),
	}))
	before := service(s, "a")
	if y, z := service(s, "y").LoadBalancerIPs, service(s, "z").LoadBalancerIPs; len(y) != 1 || !slices.Equal(y, z) {
		t.Errorf("the VIPs are %v and %v, want one shared", y, z)
	}
	a := serviceWith("a", "", spec+"ports: [{port: 80, targetPort: 8080}]")
	s.want(exit.Yes, "apply --prune --set all "+folderWith(t, map[string]string{"s.yaml": a + z + poolWith("new", "192.0.2.0/28")}),
		"service/shop/a configured")
	after := service(s, "a")
	if !slices.Equal(before.LoadBalancerIPs, after.LoadBalancerIPs) ||
		!slices.Equal(before.ClusterIPs, after.ClusterIPs) || before.Set.Ports[0].NodePort != after.Set.Ports[0].NodePort {
		t.Errorf("the service was\n%v\nand is\n%v", before.Set, after.Set)
	}
	s.want(exit.No, "diff --prune --set all "+folderWith(t, map[string]string{"s.yaml": a + z}),
		"it loses its VIP "+before.LoadBalancerIPs[0].String(), "may change which clients reach")

	// What get writes gives another cluster the same addresses.
	rebuilt := startRealServer(t)
	if got := rebuilt.run(s.want(exit.Yes, "get -o yaml").stdout, "apply", "-"); got.code != exit.Yes {
		t.Fatal(got)
	}
	for _, name := range []string{"a", "y", "z"} {
		if got, want := service(rebuilt, name).LoadBalancerIPs, service(s, name).LoadBalancerIPs; !slices.Equal(got, want) {
			t.Errorf("%s has the VIPs %v, want %v", name, got, want)
		}
	}
}

func TestGetSaysWhatItCannotWrite(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	events := testevent.Policies(t, closedIn("shop", "raw")+closedIn("shop", "written"))
	events[0].GetPolicySet().Manifest = ""
	s.append(eventpb.Role_ROLE_ADMIN, events[0])
	s.append(eventpb.Role_ROLE_ADMIN, events[1])
	s.want(exit.No, "get -o yaml", "name: written", "policy/np/shop/raw is left out")
	s.want(exit.No, "get --set typo -o yaml", "no object matches")
}

func TestDiffShowsObjectsAndConnections(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	const denied = `--- {apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db, namespace: shop},
 spec: {endpointSelector: {matchLabels: {app: db}},
  ingress: [{fromEntities: [cluster]}], ingressDeny: [{fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.trust: low}}]}]}}
--- {apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: edge},
 spec: {nodeSelector: {matchLabels: {role: edge}}, ingress: [{}]}}
`
	s.want(exit.Yes, "apply "+folderWith(t, map[string]string{"p.yaml": denied + namespaceWith("bank", "trust: high")}))
	dir := folderWith(t, map[string]string{"p.yaml": denied + namespaceWith("bank", "trust: low")})
	s.want(exit.No, "diff "+dir, "# namespace/bank configured", "-    trust: high", "+    trust: low", "Closes:", "bank/")
	s.want(exit.No, "diff -o markdown "+dir, "- `namespace/bank configured`", "#### Closes")
	s.want(exit.Yes, "apply "+dir)
	s.want(exit.Yes, "diff "+dir)
	s.want(exit.No, "audit why --from bank/web --to shop/db --port 80")

	writeFiles(t, dir, map[string]string{
		"n.yaml": "{apiVersion: v1, kind: Node, metadata: {name: " + testlog.Node + ", labels: {role: edge}}}",
	})
	s.want(exit.No, "diff "+dir, "Closes:", "node "+testlog.Node)
	if got := varve(t, &fakeAgent{socket: filepath.Join(dir, "none")}, "", "diff", dir); got.code != exit.Failure {
		t.Errorf("without an agent: %+v", got)
	}
}

// fluxWith returns a repository in which Flux deploys the policy shop/old.
func fluxWith(metadata string) map[string]string {
	return map[string]string{
		"flux.yaml": "{apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: apps, namespace: flux-system}, " +
			"spec: {path: ./apps, prune: true, sourceRef: {kind: GitRepository, name: flux-system}}}",
		"apps/old.yaml":  strings.Replace(closedIn("shop", "old"), "name: old", "name: old, "+cmp.Or(metadata, "labels: {}"), 1),
		"apps/stay.yaml": closedIn("bank", "stay"),
	}
}

func TestProtectedObjectsAreNotPruned(t *testing.T) {
	t.Parallel()
	s := startRealServer(t)
	without := fluxWith("")
	delete(without, "apps/old.yaml")
	plain, removed := folderWith(t, fluxWith("")), folderWith(t, without)
	for _, annotation := range []string{
		"kustomize.toolkit.fluxcd.io/prune: disabled",
		"argocd.argoproj.io/sync-options: 'Replace=true,Prune=false'", "helm.sh/resource-policy: keep",
	} {
		protected := folderWith(t, fluxWith("annotations: {"+annotation+"}"))
		for _, dir := range []string{plain, protected, removed} {
			s.want(exit.Yes, "apply --prune "+dir)
		}
		s.want(exit.Yes, "get policy/np/shop/old")
		if got := varve(t, nil, "", "policy", "diff", protected, removed); !strings.Contains(got.stdout, "stays in the cluster") {
			t.Errorf("%s: %+v", annotation, got)
		}
	}
	paused := folderWith(t, fluxWith("annotations: {kustomize.toolkit.fluxcd.io/ssa: Ignore}"))
	if got := varve(t, nil, "", "policy", "diff", plain, paused); !strings.Contains(got.stdout, "keeps what it has") {
		t.Errorf("a pause: %+v", got)
	}
}
