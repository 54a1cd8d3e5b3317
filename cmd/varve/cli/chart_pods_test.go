package cli

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// chartPods renders the chart, and returns the pods of its DaemonSets and Jobs by their names.
func chartPods(t *testing.T, values byPath) map[string]corev1.PodTemplateSpec {
	t.Helper()
	pods := map[string]corev1.PodTemplateSpec{}
	for document := range strings.SplitSeq(mustRender(t, chartDir, valuesFile(values)), "\n---\n") {
		var o struct {
			Metadata struct{ Name string }
			Spec     struct{ Template *corev1.PodTemplateSpec }
		}
		if err := yaml.Unmarshal([]byte(document), &o); err != nil {
			t.Fatal(err)
		}
		if o.Spec.Template != nil {
			pods[o.Metadata.Name] = *o.Spec.Template
		}
	}
	return pods
}

func TestChartGivesEachPodTheNodesDNS(t *testing.T) {
	t.Parallel()
	for want, values := range map[corev1.DNSPolicy]byPath{
		corev1.DNSDefault:                 {"k8sServiceHost": "api.example.com"},
		corev1.DNSClusterFirstWithHostNet: {"extraContainers": []byPath{{"name": "beside"}}},
	} {
		pods := chartPods(t, values)
		if got := pods["varve"].Spec.DNSPolicy; got != want {
			t.Errorf("%v: dnsPolicy is %s", values, got)
		}
		for name, p := range pods {
			mounted := strings.Contains(fmt.Sprint(p.Spec.Containers[0].VolumeMounts), "/host/etc/resolv.conf")
			if !p.Spec.HostNetwork || (p.Spec.DNSPolicy == corev1.DNSClusterFirstWithHostNet) != mounted {
				t.Errorf("%v: %s needs the cluster's DNS", values, name)
			}
		}
	}
}

func TestChartsHooksMayBeApplied(t *testing.T) {
	t.Parallel()
	before, after := chartPods(t, nil), chartPods(t, byPath{"image.tag": "next", "nodeSelector": nil})
	for name, p := range after {
		if gated := p.Spec.NodeSelector["varve.net/cleanup"] != ""; gated != (name == "varve-cleanup") {
			t.Errorf("%s has the nodeSelector %v", name, p.Spec.NodeSelector)
		}
		if _, same := before[name]; same && p.Spec.RestartPolicy == corev1.RestartPolicyNever {
			t.Errorf("the Job %s has changed, which Kubernetes refuses", name)
		}
	}
}

func TestChartGivesTheProxyNoCredentials(t *testing.T) {
	t.Parallel()
	pods := chartPods(t, byPath{
		"archive.secretName": "credential",
		"podLabels":          byPath{"azure.workload.identity/use": "credential", "team": "kept"},
		"podAnnotations":     byPath{"iam.amazonaws.com/role": "credential", "team": "kept"},
		"extraEnv": []byPath{
			{"name": "AWS_SECRET_ACCESS_KEY", "value": "credential"}, {"name": "GOGC", "value": "kept"},
			{"name": "KEY", "valueFrom": byPath{"secretKeyRef": byPath{"name": "credential"}}},
		},
		"affinity": byPath{"podAntiAffinity": byPath{}},
	})
	proxy := pods["varve-dns-proxy"]
	if text := proxy.String(); strings.Contains(text, "credential") || strings.Count(text, "kept") != 3 || proxy.Spec.Affinity != nil {
		t.Errorf("the proxy's pod is %s", text)
	}
	account := proxy.Spec.ServiceAccountName
	if account == "" || account == pods["varve"].Spec.ServiceAccountName || proxy.Labels["k8s-app"] == "varve" {
		t.Errorf("the proxy has the account %q and the labels %v", account, proxy.Labels)
	}
}
