package cli

import (
	"os"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

func TestChartTakesTheValuesOfEachPlatform(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/start/platforms.md")
	if err != nil {
		t.Fatal(err)
	}
	// Each platform has a text that its values must bring into the manifests.
	for platform, want := range map[string]string{
		"EKS":   "--ipam=cluster-pool",
		"GKE":   "/home/kubernetes/bin",
		"AKS":   "10.10.0.0/16",
		"k3s":   "192.0.2.10",
		"RKE2":  "127.0.0.1",
		"Talos": "7445",
		"kind":  "kind-control-plane",
	} {
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			_, section, _ := strings.Cut(string(page), "\n## "+platform+"\n")
			section, _, _ = strings.Cut(section, "\n## ")
			_, values, found := strings.Cut(section, "```yaml\n# values.yaml\n")
			if !found {
				t.Fatal("the page has no section with values")
			}
			values, _, _ = strings.Cut(values, "```")
			output := mustRender(t, chartDir, []byte(values))
			checkPod(t, output)
			if !strings.Contains(output, want) {
				t.Errorf("the manifests lack %s", want)
			}
		})
	}
}

func TestChartsAnnotateTheirServiceAccounts(t *testing.T) {
	t.Parallel()
	const key, role = "eks.amazonaws.com/role-arn", "arn:aws:iam::111122223333:role/archive"
	for chart, value := range map[string]string{
		chartDir:               "serviceAccounts.cilium.annotations",
		chartDir + "-recorder": "serviceAccount.annotations",
	} {
		values := valuesFile(byPath{"image.repository": "varve", "image.tag": "1", value: map[string]string{key: role}})
		var annotated []string
		for document := range strings.SplitSeq(mustRender(t, chart, values), "\n---\n") {
			var o struct {
				Kind     string
				Metadata struct {
					Name        string
					Annotations map[string]string
				}
			}
			if err := yaml.Unmarshal([]byte(document), &o); err != nil {
				t.Fatal(err)
			}
			if o.Metadata.Annotations[key] == role {
				annotated = append(annotated, o.Kind+"/"+o.Metadata.Name)
			}
		}
		if got := strings.Join(annotated, " "); got != "ServiceAccount/varve" {
			t.Errorf("%s annotates %q, want ServiceAccount/varve", value, got)
		}
	}
}
