package cli

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/internal/kit/cli/exit"
)

type fileTree = map[string]string

func joinTrees(trees ...fileTree) fileTree {
	all := fileTree{}
	for _, tree := range trees {
		maps.Copy(all, tree)
	}
	return all
}

// diffOfTrees compares a tree with a copy in which some files are replaced. An empty text removes a file.
func diffOfTrees(t *testing.T, before, edits fileTree, flags ...string) result {
	t.Helper()
	after := joinTrees(before, edits)
	maps.DeleteFunc(after, func(_, text string) bool { return text == "" })
	dirs := []string{t.TempDir(), t.TempDir()}
	for i, tree := range []fileTree{before, after} {
		writeFiles(t, dirs[i], joinTrees(tree, fileTree{".git/HEAD": ""}))
	}
	got := varve(t, nil, "", append([]string{"policy", "diff", dirs[0], dirs[1]}, flags...)...)
	got.stdout = diffColumns.ReplaceAllString(got.stdout, "|")
	return got
}

func argoApplication(name, path, destination string) string {
	const form = "--- {apiVersion: argoproj.io/v1alpha1, kind: Application, " +
		"metadata: {name: %s}, spec: {destination: {%s}, source: {path: %s}}}\n"
	return fmt.Sprintf(form, name, destination, path)
}

const (
	inCluster  = "server: 'https://kubernetes.default.svc'"
	wikiPolicy = "--- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, " +
		"metadata: {name: closed, namespace: wiki}, spec: {podSelector: {}}}\n"
)

// clusterLayouts has ways to deploy the folders apps and platform to one cluster.
func clusterLayouts() map[string]fileTree {
	argo := func(destination string) fileTree {
		return fileTree{"a/app.yaml": argoApplication("a", "apps", destination), "b/app.yaml": argoApplication("b", "platform", destination)}
	}
	flux := func(path string) string { return strings.Replace(fluxObject("path: "+path), "shop", path, 1) }
	return map[string]fileTree{
		"plain folders":       {},
		"two roots":           argo(inCluster),
		"a named destination": argo("name: prod"),
		"one root":            {"a/app.yaml": argoApplication("a", "apps", inCluster) + argoApplication("b", "platform", inCluster)},
		"two roots of Flux":   {"a/ks.yaml": flux("apps"), "b/ks.yaml": flux("platform")},
	}
}

// appsAndPlatform has workloads in one folder and their policy in another. With webMovesBack, web may reach db.
func appsAndPlatform() fileTree {
	return fileTree{
		"apps/db.yaml":     deployment("db", "app: db", ""),
		"apps/web.yaml":    deployment("web", "app: front", ""),
		"platform/db.yaml": dbFrom("back", "1", ""),
	}
}

func webMovesBack() fileTree { return fileTree{"apps/web.yaml": deployment("web", "app: back", "")} }

func inBothFolders(first, second string) fileTree {
	return fileTree{"apps/copy.yaml": first, "platform/copy.yaml": second}
}

func namespaceOfTeam(name, team string) string {
	return fmt.Sprintf("--- {apiVersion: v1, kind: Namespace, metadata: {name: %s, labels: {team: %s}}}\n", name, team)
}

func TestPolicyDiffKeepsOneClusterTogether(t *testing.T) {
	t.Parallel()
	const opens = "Opens:\nFROM|TO|PORTS\ndefault/web|default/db|1/TCP\n"
	const ifCopy = "Would open:\nFROM|TO|PORTS|IF\ndefault/web|default/db|1/TCP|cnp/default/db is the one in "
	service := "--- {apiVersion: v1, kind: Service, metadata: {name: s}, spec: {selector: {app: db}}}\n"
	job := deployment("job", "app: job", "")
	several := wikiPolicy + namespaceOfTeam("wiki", "a") +
		strings.ReplaceAll(service+job, "metadata: {name:", "metadata: {namespace: wiki, name:")
	for name, c := range map[string]struct {
		files, edits fileTree
		want         string
	}{
		"equal policies":    {inBothFolders(wikiPolicy, wikiPolicy), nil, opens},
		"policies differ":   {inBothFolders(wikiPolicy, strings.Replace(wikiPolicy, "{}", "{matchLabels: {a: b}}", 1)), nil, opens},
		"equal workloads":   {inBothFolders(job, job), nil, opens},
		"workloads differ":  {inBothFolders(job, deployment("job", "app: other", "")), nil, opens},
		"Services differ":   {inBothFolders(service, strings.Replace(service, "db", "x", 1)), nil, opens},
		"Namespaces differ": {inBothFolders(namespaceOfTeam("x", "a"), namespaceOfTeam("x", "b")), nil, opens},
		"many equal copies": {inBothFolders(several, several), nil, opens},
		"a copy is added":   {fileTree{"apps/copy.yaml": wikiPolicy}, fileTree{"platform/copy.yaml": wikiPolicy}, opens},
		"a copy is removed": {inBothFolders(wikiPolicy, wikiPolicy), fileTree{"platform/copy.yaml": ""}, opens},
		"a copy in apps":    {fileTree{"apps/copy.yaml": dbFrom("none", "1", "")}, nil, ifCopy + "platform/db.yaml\n"},
		"a copy in platform": {
			fileTree{"apps/copy.yaml": dbFrom("back", "1", ""), "platform/db.yaml": dbFrom("none", "1", "")}, nil, ifCopy + "apps/copy.yaml\n",
		},
	} {
		for layout, deployers := range clusterLayouts() {
			t.Run(name+"/"+layout, func(t *testing.T) {
				t.Parallel()
				got := diffOfTrees(t, joinTrees(appsAndPlatform(), deployers, c.files), joinTrees(webMovesBack(), c.edits))
				if got.code != exit.No || !strings.Contains(got.stdout, c.want) || strings.Count(got.stdout, "FROM|") != 1 {
					t.Errorf("want one table with %q: %+v", c.want, got)
				}
			})
		}
	}
}

func TestPolicyDiffTellsClustersApart(t *testing.T) {
	t.Parallel()
	destinations := func(first, second string) fileTree {
		both := argoApplication("a", "apps", first) + argoApplication("b", "platform", second)
		return joinTrees(appsAndPlatform(), fileTree{"argo/all.yaml": both})
	}
	twoPolicies := wikiPolicy + policyOfApp("job", "job", "ingress: [{}]")
	fromTeam := policyOfApp("db", "db", "ingress: [{fromEndpoints: [{matchLabels: {app: back, io.cilium.k8s.namespace.labels.team: a}}]}]")
	jobs := func(app string) (text string) {
		for i := range 5 {
			text += deployment(fmt.Sprint("job", i), "app: "+app, "")
		}
		return text
	}
	deny := policyOfApp("deny", "db", "ingress: [{}]")
	for name, c := range map[string]struct {
		files, edits fileTree
		want         string // "" for the exit code 0
	}{
		"two names":   {destinations("name: prod", "name: test"), webMovesBack(), ""},
		"two servers": {destinations(inCluster, "server: 'https://test.example.test'"), webMovesBack(), ""},
		"a name and a URL": {destinations("name: prod", "server: 'https://prod.example.test'"), webMovesBack(),
			"default/db|1/TCP|argo (https://prod.example.test) is in the same cluster|argo (prod)\n"},
		"each cluster": {destinations("name: prod", "server: '{{server}}'"), webMovesBack(), "Opens:"},
		"one Kustomization": {
			joinTrees(appsAndPlatform(), fileTree{"a/ks.yaml": fluxObject("path: apps"), "b/ks.yaml": fluxObject("path: platform")}),
			webMovesBack(), "",
		},
		"the folder clusters": {
			joinTrees(appsAndPlatform(), fileTree{
				"clusters/a/app.yaml": argoApplication("a", "apps", inCluster), "clusters/b/app.yaml": argoApplication("b", "platform", inCluster),
			}),
			webMovesBack(), "",
		},
		"overlays": {
			fileTree{
				"base/kustomization.yaml": "resources: [all.yaml]", "base/all.yaml": deployment("db", "app: db", "") + deny,
				"prod/kustomization.yaml": "resources: [../base, db.yaml]", "prod/db.yaml": dbFrom("back", "1", ""),
				"apps/kustomization.yaml": "resources: [../base, web.yaml]", "apps/web.yaml": deployment("web", "app: front", ""),
			},
			webMovesBack(), "",
		},
		"a shared part": {
			fileTree{
				"prod/db.yaml":   deployment("db", "app: db", "") + deployment("web", "app: web", ""),
				"test/db.yaml":   deployment("db", "app: db", "") + deployment("web", "app: web", ""),
				"shared/db.yaml": dbFrom("web", "1", ""),
			},
			fileTree{"shared/db.yaml": dbFrom("web", "2", "")}, "default/web|default/db|2/TCP|prod; test\n",
		},
		"one folder has all of the other": {
			fileTree{
				"prod/all.yaml": diffShop, "test/all.yaml": diffShop + deployment("job", "app: job", ""),
				"shared/wiki.yaml": deployment("x", "", "") + wikiPolicy,
			},
			fileTree{"shared/wiki.yaml": deployment("x", "", "")}, "|wiki/{}|all ports|test",
		},
		"overlays pair by name": {
			fileTree{
				"apps/prod/all.yaml": diffShop + deployment("job", "", ""), "apps/test/all.yaml": diffShop,
				"rules/prod/all.yaml": deny + dbFrom("web", "1", ""), "rules/test/all.yaml": deny + dbFrom("web", "1", "") + wikiPolicy,
			},
			fileTree{"rules/prod/all.yaml": deny + dbFrom("web", "2", "")}, "2/TCP|apps/prod, rules/prod\n",
		},
		"overlays that may pair otherwise": {
			fileTree{
				"apps/web.yaml": deployment("web", "app: front", ""),
				"apps/db.yaml":  diffShop[strings.LastIndex(diffShop, "---"):], "other/all.yaml": diffShop,
				"x/all.yaml": deny + dbFrom("none", "1", ""), "y/all.yaml": deny + dbFrom("back", "1", ""),
			},
			webMovesBack(), "default/web|default/db|1/TCP|",
		},
		"too many copies that differ": {
			joinTrees(clusterLayouts()["one root"], inBothFolders(jobs("a"), jobs("b")),
				fileTree{"apps/web.yaml": deployment("web", "app: front", "")}),
			webMovesBack(), "their copies differ in over 16 ways",
		},
		"folders that are much alike": {
			joinTrees(appsAndPlatform(), inBothFolders(twoPolicies, twoPolicies)), webMovesBack(),
			"Would open:\nFROM|TO|PORTS|IF|IN\ndefault/web|default/db|1/TCP|platform is in the same cluster|apps\n",
		},
		"another folder hides the change": {
			fileTree{"prod/deny.yaml": deny, "test/deny.yaml": deny, "test/db.yaml": dbFrom("web", "1", "") + wikiPolicy + diffShop},
			fileTree{"prod/db.yaml": strings.Replace(dbFrom("web", "1", ""), "name: db", "name: new", 1)},
			"default/{app=web}|default/{app=db}|1/TCP|test is in another cluster|prod\n",
		},
		"two values of a label": {
			joinTrees(appsAndPlatform(), fileTree{"platform/db.yaml": fromTeam},
				inBothFolders(namespaceOfTeam("default", "a"), namespaceOfTeam("default", "b"))),
			webMovesBack(), "the label team of Namespace default is the one in apps/copy.yaml",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := diffOfTrees(t, c.files, c.edits)
			if (got.code == exit.Yes) != (c.want == "") || !strings.Contains(got.stdout, c.want) {
				t.Errorf("want %q: %+v", c.want, got)
			}
		})
	}
}

func TestPolicyDiffIgnoresAnUnrelatedCopy(t *testing.T) {
	t.Parallel()
	apps := rapid.SampledFrom([]string{"web", "db", "job"})
	object := func(r *rapid.T, name string) string {
		if strings.HasPrefix(name, "w") {
			return deployment(name, "app: "+apps.Draw(r, "label"), "")
		}
		return policyOfApp(name, apps.Draw(r, "subject"), "ingress: [{fromEndpoints: [{matchLabels: {app: "+apps.Draw(r, "peer")+"}}]}]")
	}
	names := []string{"w1", "w2", "p1", "p2"}
	rapid.Check(t, func(r *rapid.T) {
		layout := rapid.SampledFrom([]string{"plain folders", "two roots", "a named destination", "one root", "two roots of Flux"}).
			Draw(r, "layout")
		files := joinTrees(clusterLayouts()[layout],
			fileTree{"apps/copy.yaml": wikiPolicy, "platform/job.yaml": deployment("job", "app: job", "")})
		paths := map[string]string{}
		for _, name := range names {
			paths[name] = rapid.SampledFrom([]string{"apps/", "platform/"}).Draw(r, "folder") + name + ".yaml"
			files[paths[name]] = object(r, name)
		}
		changed := rapid.SampledFrom(names).Draw(r, "changed")
		edits := fileTree{paths[changed]: object(r, changed)}
		want := diffOfTrees(t, files, edits)
		folders := []string{"platform", "more", "apps"}
		if layout == "two roots of Flux" { // kustomize refuses two copies in one folder
			folders = folders[:2]
		}
		files[rapid.SampledFrom(folders).Draw(r, "copy")+"/again.yaml"] = wikiPolicy
		if got := diffOfTrees(t, files, edits); got.code != want.code || got.stdout != want.stdout {
			r.Fatalf("with the copy: %+v\nwithout: %+v", got, want)
		}
	})
}
