package charts

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/testkit/testchart"
	"github.com/varve-net/varve/internal/testkit/testleak"
)

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }

// setUp gives a test its own cache, and none of the user's logins.
func setUp(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
}

func newHelm(t *testing.T) *Helm {
	t.Helper()
	h, err := New()
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// fakeHelm runs a script. calls returns the arguments of each run, one run on a line.
func fakeHelm(t *testing.T, script string) (h *Helm, calls func() string) {
	setUp(t)
	dir := t.TempDir()
	script = "#!/bin/sh\nprintf '<%s>' \"$@\" >>" + dir + "/calls\necho >>" + dir + "/calls\n" + script
	if err := os.WriteFile(dir+"/helm", []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return newHelm(t), func() string {
		text, _ := os.ReadFile(dir + "/calls")
		return string(text)
	}
}

func chartWith(template string) Files {
	return Files{"Chart.yaml": []byte("{apiVersion: v2, name: a, version: 1.0.0}"), "templates/a.yaml": []byte(template)}
}

func TestNamesAreNoOptions(t *testing.T) {
	h, calls := fakeHelm(t, "")
	const url = "http://127.0.0.1:1"
	sources := []Source{
		{URL: "file:///etc", Name: "a"}, {URL: "s3://bucket", Name: "a"}, {URL: "/etc"},
		{URL: "http://me:secret@127.0.0.1:1", Name: "a"}, {URL: url, Name: "../a"},
	}
	var releases []Release
	for _, odd := range []string{"--post-renderer=./x", "-x", "a\n--debug", "a;b", "$(id)", "{{ env }}", "${NAME}", "a\x00"} {
		sources = append(sources, Source{URL: odd, Name: "a"}, Source{URL: url, Name: odd}, Source{URL: url, Name: "a", Version: odd})
		releases = append(releases, Release{Name: odd}, Release{Name: "a", Namespace: odd},
			Release{Name: "a", KubeVersion: odd}, Release{Name: "a", APIVersions: []string{odd}})
	}
	for _, s := range sources {
		if _, err := h.Load(t.Context(), Chart{Source: s}); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: %v", s, err)
		}
	}
	for _, r := range releases {
		if _, err := h.Render(t.Context(), chartWith(""), nil, r); err == nil {
			t.Errorf("%+v is rendered", r)
		}
	}
	if calls() != "" {
		t.Fatalf("helm has run: %s", calls())
	}
	h.Load(t.Context(), Chart{Source: Source{URL: url, Name: "a", Version: "1 --devel"}})
	h.Render(t.Context(), chartWith(""), Values{"--debug": "--post-renderer=./x"}, Release{Name: "db"})
	for _, want := range []string{"<--repo=" + url + "><--version=1 --devel><--><a>\n", "<--><db></"} {
		if !strings.Contains(calls(), want) || strings.Contains(calls(), "post-renderer") {
			t.Errorf("want %s in %s", want, calls())
		}
	}
}

func TestEnvironment(t *testing.T) {
	h, _ := fakeHelm(t, "cat; env")
	for _, name := range []string{"KUBECONFIG", "HELM_KUBEAPISERVER", "KUBERNETES_SERVICE_HOST", "HELM_PLUGINS", "HELM_NAMESPACE"} {
		t.Setenv(name, "from-the-user")
	}
	t.Setenv("HELM_REGISTRY_CONFIG", "logins")
	out, err := h.Render(t.Context(), chartWith(""), nil, Release{Name: "a"})
	for _, want := range []string{"HELM_REGISTRY_CONFIG=logins", "/no-kubeconfig", "/no-plugins"} {
		if err != nil || !strings.Contains(string(out.Text), want) || strings.Contains(string(out.Text), "from-the-user") {
			t.Errorf("the environment lacks %s, or has too much: %v", want, err)
		}
	}
}

func TestLimits(t *testing.T) {
	for script, want := range map[string]string{
		"exec sleep 600": "helm takes longer than the limit of 100ms",
		"exec yes":       "helm prints more than the limit of 32 MiB",
		"exit 3":         "helm template: exit status 3",
		`printf 'warning\nError: one\n\ttwo\033\n\nUse --debug flag to' >&2; exit 1`: "helm template: one two",
	} {
		h, _ := fakeHelm(t, script)
		if strings.Contains(script, "sleep") {
			h.timeout = 100 * time.Millisecond
		}
		if _, err := h.Render(t.Context(), chartWith(""), nil, Release{Name: "a"}); fmt.Sprint(err) != want {
			t.Errorf("%s: got %v, want %s", script, err, want)
		}
	}
}

func TestRendersOnce(t *testing.T) {
	h, calls := fakeHelm(t, "")
	var wg sync.WaitGroup
	for i := range 12 {
		wg.Go(func() { h.Render(t.Context(), chartWith(fmt.Sprint(i%2)), Values{"a": i % 3}, Release{Name: "a"}) })
	}
	wg.Wait()
	if runs := strings.Count(calls(), "\n"); runs != 12 {
		t.Errorf("helm has run %d times for 6 releases with 2 variants", runs)
	}
}

func TestCache(t *testing.T) {
	setUp(t)
	server := testchart.Serve(t)
	digest := server.Add(t, "a", "1.0.0", map[string]string{"id": "first"})
	check := func(h *Helm, s Source, want string, wantRequests bool) {
		t.Helper()
		before := server.Requests()
		files, err := h.Load(t.Context(), Chart{Source: s})
		if asks := server.Requests() > before; err != nil || string(files["id"]) != want || asks != wantRequests {
			t.Errorf("%+v: got %q with requests: %t, want %q: %v", s, files["id"], asks, want, err)
		}
	}
	exact := Source{URL: server.URL, Name: "a", Version: "1.0.0"}
	byDigest := Source{URL: server.OCI + "/a", Version: digest, PlainHTTP: true}
	inRange := Source{URL: server.OCI, Name: "a", Version: "1.x", PlainHTTP: true}
	first, second := newHelm(t), newHelm(t)
	for _, s := range []Source{exact, byDigest, inRange} {
		check(first, s, "first", true)
	}
	server.Add(t, "a", "1.1.0", map[string]string{"id": "second"})
	check(first, inRange, "first", false)
	check(second, inRange, "second", true)
	check(second, exact, "first", false)
	check(second, byDigest, "first", false)

	cached, _ := filepath.Glob(first.cache + "/*")
	for _, path := range cached {
		os.Truncate(path, 40)
	}
	check(newHelm(t), exact, "first", true)
}

func TestWhatOnlyAClusterKnows(t *testing.T) {
	setUp(t)
	h, server := newHelm(t), testchart.Serve(t)
	const (
		policy     = "\n---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}}\n"
		other      = "\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n"
		monitoring = `.Capabilities.APIVersions.Has "monitoring.coreos.com/v1"`
	)
	for template, want := range map[string]string{
		`{{ if .Capabilities.APIVersions.Has "cilium.io/v2/CiliumNetworkPolicy" }}` + policy + "{{ end }}": "NetworkPolicy",
		"{{ if " + monitoring + " }}" + other + "{{ end }}" + policy:                                       "NetworkPolicy",
		"{{ if not (" + monitoring + `) }}{{ fail "no" }}{{ end }}` + policy:                               "NetworkPolicy",
		"{{ if " + monitoring + " }}" + policy +
			"{{ end }}": "depends on whether the cluster has monitoring.coreos.com/v1",
		`{{ if lookup "v1" "Namespace" "" "a" }}` + other + "{{ end }}":       "with lookup",
		`{{ if false }}{{ lookup "v1" "Namespace" "" "a" }}{{ end }}` + other: "ConfigMap",
		`{{ $old := (lookup "v1" "Secret" "a" "a") }}` + other:                "ConfigMap",
		`{{ if (lookup "v1" "Secret" "a" "a") }}` + policy + "{{ end }}":      "with lookup",
	} {
		files := chartWith(template)
		files["values.schema.json"] = []byte(`{"$ref": "` + server.URL + `/schema.json"}`)
		out, err := h.Render(t.Context(), files, nil, Release{Name: "a"})
		if !strings.Contains(fmt.Sprint(string(out.Text), err), want) {
			t.Errorf("%s: got %s, %v, want %s", template, out.Text, err, want)
		}
	}
	if server.Requests() > 0 {
		t.Error("helm has followed a schema")
	}
}

// Set agrees with the flags of helm.
func TestSet(t *testing.T) {
	setUp(t)
	h, dir := newHelm(t), t.TempDir()
	if err := (&chartCopy{dir: dir, written: Files{}}).write(chartWith("values: {{ toJson .Values }}"), nil); err != nil {
		t.Fatal(err)
	}
	values, args := Values{}, []string{"template", dir + "/chart"}
	for _, p := range []Parameter{
		{Path: "a.b", Value: "TRUE"}, {Path: "a.c", Value: "007"}, {Path: "a.d", Value: "-80"},
		{Path: "a.e", Value: "1.5"}, {Path: "a.f"}, {Path: "a.g", Value: "0"},
		{Path: `b.app\.io/name`, Value: `x\,y=z`}, {Path: "c[1].d[0]", Value: "x"},
		{Path: "c[1].e", Value: "{1,false,x}"}, {Path: "d[0][1]", Value: "{}"},
		{Path: "e", Value: "80", IsString: true},
	} {
		if err := values.Set(p); err != nil {
			t.Fatal(err)
		}
		args = append(args, map[bool]string{false: "--set=", true: "--set-string="}[p.IsString]+p.Path+"="+p.Value)
	}
	out, err := h.run(t.Context(), dir, args...)
	_, want, _ := strings.Cut(strings.TrimSpace(string(out)), "values: ")
	got, _ := json.Marshal(values)
	if diff := cmp.Diff(want, string(got)); diff != "" || err != nil {
		t.Error(diff, err)
	}
	for _, p := range []Parameter{
		{Path: "x", Value: "1,y=2"}, {Path: "x=1,y"}, {Path: "e.x"}, {Path: "a[0]"}, {Path: "x[99999]"}, {Path: ""}, {Path: "x", Value: "ENC[x]"},
	} {
		if values.Set(p) == nil {
			t.Errorf("%+v is taken", p)
		}
	}
}

func TestUnpack(t *testing.T) {
	inner := testchart.Pack(t, "b", "1.0.0", nil)
	files, err := Unpack(testchart.Pack(t, "a", "1.0.0", map[string]string{"charts/b.tgz": string(inner)}))
	if err != nil || files["charts/b.tgz.d/Chart.yaml"] == nil {
		t.Errorf("the subchart is not unpacked: %v", err)
	}
	if _, err := Unpack(testchart.Pack(t, "a", "1.0.0", map[string]string{"../../x": ""})); err == nil {
		t.Error("a file outside of the chart is taken")
	}
	if err := (Files{}).Add("charts/b.tgz", inner, &Budget{spent: MaxBytes - 2*fileCost}); !errors.Is(err, ErrTooLarge) {
		t.Errorf("past the limit: %v", err)
	}
}

// No archive names a file outside of its chart.
func FuzzUnpack(f *testing.F) {
	f.Add(testchart.Pack(f, "a", "1.0.0", map[string]string{"templates/../a": "x"}))
	f.Fuzz(func(t *testing.T, archive []byte) {
		files, _ := Unpack(archive)
		for name := range files {
			if !filepath.IsLocal(name) {
				t.Errorf("got %q", name)
			}
		}
	})
}

// A parameter sets at most one key.
func FuzzSet(f *testing.F) {
	f.Add(`a\.b[1].c`, `{x,y\,z}`)
	f.Fuzz(func(t *testing.T, path, value string) {
		values := Values{}
		if err := values.Set(Parameter{Path: path, Value: value}); err == nil && len(values) != 1 {
			t.Errorf("got %v", values)
		}
	})
}
