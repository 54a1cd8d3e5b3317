package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/cmd/varve/internal/agentflags"
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/proxy"
)

const chartDir = "../../../deploy/helm/varve"

// byPath has values by paths such as "ipam.mode".
type byPath = map[string]any

// helmTemplate renders a chart with a values file.
func helmTemplate(t *testing.T, chart string, values []byte) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "helm", "template", "varve",
		chart, "--kube-version=1.34.0", "--namespace=kube-system", "--values=-")
	cmd.Stdin = bytes.NewReader(values)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", errors.New(string(exit.Stderr))
	} else if err != nil {
		t.Fatalf("%v; `make test` installs Helm", err)
	}
	return string(out), nil
}

func mustRender(t *testing.T, chart string, values []byte) string {
	t.Helper()
	out, err := helmTemplate(t, chart, values)
	if err != nil {
		t.Fatalf("%v\nvalues: %s", err, values)
	}
	return out
}

func valuesFile(sets ...byPath) []byte {
	root := map[string]any{}
	for _, set := range sets {
		for path, value := range set {
			in, keys := root, strings.Split(path, ".")
			for _, key := range keys[:len(keys)-1] {
				if in[key] == nil {
					in[key] = map[string]any{}
				}
				in = in[key].(map[string]any)
			}
			in[keys[len(keys)-1]] = value
		}
	}
	text, _ := json.Marshal(root)
	return text
}

func readYAML[T any](t *testing.T, path string) (out T) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err = errors.Join(err, yaml.UnmarshalStrict(text, &out)); err != nil {
		t.Fatal(err)
	}
	return out
}

type chartContainer struct {
	Name         string
	Args         []string
	VolumeMounts []struct{ Name, MountPath string }
}

// checkPod gives the arguments in Helm's output to the agent's and the proxy's own checks. It returns their flags.
func checkPod(t *testing.T, output string) (flags []string) {
	t.Helper()
	for document := range strings.SplitSeq(output, "\n---\n") {
		var o struct {
			Kind string
			Spec struct {
				Template struct {
					Spec struct {
						Containers []chartContainer
						Volumes    []struct{ Name string }
					}
				}
			}
		}
		if err := errors.Join(yaml.UnmarshalStrict([]byte(document), new(any)), yaml.Unmarshal([]byte(document), &o)); err != nil {
			t.Fatalf("%v in\n%s", err, document)
		}
		pod := o.Spec.Template.Spec
		for _, c := range pod.Containers {
			for _, m := range c.VolumeMounts {
				if !slices.Contains(pod.Volumes, struct{ Name string }{m.Name}) {
					t.Errorf("%s mounts %s, which is no volume", c.Name, m.Name)
				}
			}
			switch c.Name {
			case "agent":
				checkAgentArgs(t, c)
			case "dns-proxy":
				if err := proxyFlags().Parse(c.Args[1:]); err != nil {
					t.Errorf("%v: %v", c.Args, err)
				}
			default:
				continue
			}
			for _, arg := range c.Args {
				name, _, _ := strings.Cut(arg, "=")
				flags = append(flags, strings.TrimPrefix(name, "--"))
			}
		}
	}
	if !slices.Contains(flags, "agent") {
		t.Errorf("no agent in\n%s", output)
	}
	return flags
}

func proxyFlags() *pflag.FlagSet {
	cmd := new(cobra.Command)
	new(proxy.ProcessFlags).AddAll(cmd, new(proxy.ProcessConfig), "")
	return cmd.Flags()
}

func checkAgentArgs(t *testing.T, c chartContainer) {
	t.Helper()
	var f agentflags.Agent
	var cfg node.Config
	cmd := &cobra.Command{}
	f.AddAll(cmd, &cfg, "")
	if err := cmd.ParseFlags(c.Args[1:]); err != nil {
		t.Fatalf("%v: %v", c.Args, err)
	}
	if err := f.Fill(&cfg, io.Discard); err != nil {
		t.Fatalf("%v: %v", c.Args, err)
	}
	files := []string{cfg.MasqFile, cfg.ClusterMeshConfig, cfg.CgroupRoot}
	for _, name := range []string{"groups-file", "ui-tls-cert-file", "ui-tls-key-file"} {
		files = append(files, cmd.Flags().Lookup(name).Value.String())
	}
	if cfg.Encryption != nil && cfg.Encryption.KeyFile != "" {
		files = append(files, cfg.Encryption.KeyFile)
		cfg.Encryption.KeyFile = writeConfig(t, "1 rfc4106(gcm(aes)) 0123456789abcdef0123456789abcdef01234567 128\n")
	}
	for _, file := range files {
		mounted := file == ""
		for _, m := range c.VolumeMounts {
			mounted = mounted || strings.HasPrefix(file+"/", m.MountPath+"/")
		}
		if !mounted {
			t.Errorf("%s is in no volume", file)
		}
	}
	// The agent names all wrong settings at once. One wrong setting keeps it from starting.
	cfg.Socket = ""
	if err := agent.Run(t.Context(), cfg); fmt.Sprint(err) != "configuration: socket: empty" {
		t.Errorf("%v: %v", c.Args, err)
	}
}

func TestChartDoesWhatItsValuesSay(t *testing.T) {
	t.Parallel()
	untested := readYAML[byPath](t, chartDir+"/files/defaults.json")
	cases := readYAML[[]struct {
		With byPath
		Set  map[string][2]any
	}](t, "testdata/chart/effects.yaml")
	var flags []string // that the chart gives, or that have a reason why not
	for _, s := range agentflags.Settings() {
		if s.Example != nil {
			cases[0].Set[s.Path] = [2]any{s.Example, fmt.Sprintf("--%s=%v", s.Flag.Name, s.Example)}
		}
		if s.NoValue != "" {
			flags = append(flags, s.Flag.Name)
		}
	}
	for _, c := range cases {
		set := byPath{}
		for path, pair := range c.Set {
			set[path] = pair[0]
			delete(untested, path)
		}
		before, after := mustRender(t, chartDir, valuesFile(c.With)), mustRender(t, chartDir, valuesFile(c.With, set))
		for path, pair := range c.Set {
			text, less := strings.CutPrefix(pair[1].(string), "!")
			if was, is := strings.Count(before, text), strings.Count(after, text); is == was || less != (is < was) {
				t.Errorf("%s=%v: the output has %q %d times, and had it %d times", path, pair[0], text, is, was)
			}
		}
		flags = slices.Concat(flags, checkPod(t, before), checkPod(t, after))
	}
	for _, c := range readYAML[[]struct{ With, Set byPath }](t, "testdata/chart/refused.yaml") {
		_, err := helmTemplate(t, chartDir, valuesFile(c.With, c.Set))
		for path, value := range c.Set {
			delete(untested, path)
			parent, key := filepath.Split("/" + strings.ReplaceAll(path, ".", "/"))
			names := []string{"'" + parent + key, "'" + key + "'", "\n" + path}
			if !slices.ContainsFunc(names, func(name string) bool { return strings.Contains(fmt.Sprint(err), name) }) {
				t.Errorf("%s=%v is not refused: %v", path, value, err)
			}
		}
	}
	if len(untested) > 0 {
		t.Errorf("%v have neither an example in agentflags nor a case in testdata/chart", slices.Sorted(maps.Keys(untested)))
	}
	for _, name := range slices.Concat(setting.Names(agentflags.Set("")), setting.Names(proxyFlags())) {
		if !slices.Contains(flags, name) {
			t.Errorf("no value gives --%s; add helm or noValue to its entry in agentflags", name)
		}
	}
}

// A share that is not mounted, or a Secret that is missing, does not keep the agent from starting.
func TestChartStartsWithoutTheArchive(t *testing.T) {
	t.Parallel()
	for url, want := range map[string][]string{
		"/mnt/share/prod/": {"path: /mnt/share type: DirectoryOrCreate", "mountPath: /mnt/share mountPropagation: HostToContainer"},
		// These parents would hide the container's files. An empty folder would look like a new archive, so none is made.
		"/archive":         {"path: /archive type: Directory -", "mountPath: /archive "},
		"/var/lib/archive": {"path: /var/lib/archive type: Directory -", "mountPath: /var/lib/archive "},
		"s3://audit/prod":  {"--k8s-aws-secret=bucket"},
	} {
		output := mustRender(t, chartDir, valuesFile(byPath{"archive.url": url, "archive.secretName": "bucket"}))
		checkPod(t, output)
		for _, text := range want {
			if !strings.Contains(strings.Join(strings.Fields(output), " "), text) {
				t.Errorf("archive.url=%s: the pod lacks %q", url, text)
			}
		}
	}
}

// A kubelet may read each Secret that one of its pods names.
func TestChartPodsDoNotNameTheVotersSecrets(t *testing.T) {
	t.Parallel()
	output := mustRender(t, chartDir,
		valuesFile(byPath{"archive.secretName": "hidden", "jetstream.url": "nats://nats", "jetstream.secretName": "hidden"}))
	for line := range strings.Lines(output) {
		if strings.Contains(line, "hidden") && !strings.Contains(line, "-secret=") && !strings.Contains(line, "resourceNames:") {
			t.Errorf("the chart has %s", line)
		}
	}
}

// The taint stays until the agent runs, and the agent is not ready without its proxy.
func TestChartToleratesItsOwnTaint(t *testing.T) {
	t.Parallel()
	output := mustRender(t, chartDir,
		valuesFile(byPath{"agentNotReadyTaintKey": "example.com/wait", "tolerations": []any{byPath{"key": "pool"}}}))
	var sources []string
	for document := range strings.SplitSeq(output, "---\n# Source: varve/templates/") {
		if strings.Contains(document, "- key: example.com/wait") {
			source, _, _ := strings.Cut(document, "\n")
			sources = append(sources, source)
		}
	}
	if diff := cmp.Diff([]string{"daemonset.yaml", "proxy.yaml", "uninstall.yaml"}, sources); diff != "" {
		t.Errorf("templates that tolerate the taint (-want +got):\n%s", diff)
	}
}

func copyChart(t *testing.T, to string) {
	t.Helper()
	if err := os.CopyFS(to, os.DirFS(chartDir)); err != nil {
		t.Fatal(err)
	}
}

// With --reuse-values, Helm replaces the chart's defaults by those of the installed chart.
func TestChartWorksWithTheDefaultsOfTheRelease(t *testing.T) {
	t.Parallel()
	released, err := exec.CommandContext(t.Context(), "git", "show", "1d09b2af:deploy/helm/varve/values.yaml").Output()
	if err != nil {
		t.Fatal(err)
	}
	chart := filepath.Join(t.TempDir(), "varve")
	copyChart(t, chart)
	if err := os.WriteFile(filepath.Join(chart, "values.yaml"), released, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, set := range []byPath{{}, {"hubble.ui.enabled": true, "devices": nil, "routingMode": nil, "resources": nil, "tunnelPort": "4789"}} {
		old := mustRender(t, chart, valuesFile(set))
		set["ipv4.enabled"], set["ipv6.enabled"] = true, true // the release's defaults, which such a cluster keeps
		if _, given := set["resources"]; !given {
			set["resources.requests.memory"] = "256Mi"
		}
		if diff := cmp.Diff(mustRender(t, chartDir, valuesFile(set)), old); diff != "" {
			t.Errorf("%v (-today's defaults +those of the release):\n%s", set, diff)
		}
	}
}

func TestChartWorksAsASubchart(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	copyChart(t, filepath.Join(parent, "charts", "varve"))
	const about = "{apiVersion: v2, name: platform, version: 1.0.0, dependencies: [{name: varve, version: '*', condition: varve.enabled}]}"
	if err := os.WriteFile(filepath.Join(parent, "Chart.yaml"), []byte(about), 0o600); err != nil {
		t.Fatal(err)
	}
	out := mustRender(t, parent, valuesFile(byPath{"global.site": "east", "varve.enabled": true, "varve.routingMode": "native"}))
	if flags := checkPod(t, out); !slices.Contains(flags, "routing-mode") {
		t.Errorf("the flags are %v", flags)
	}
}
