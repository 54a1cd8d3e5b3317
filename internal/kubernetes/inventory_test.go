package kubernetes

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func TestPodsOfOneOwnerCountByTheirLabels(t *testing.T) {
	t.Parallel()
	var pods []unstructured.Unstructured
	for _, role := range []string{"replica", "primary", "replica"} {
		var pod unstructured.Unstructured
		pod.SetLabels(map[string]string{"role": role})
		pod.SetOwnerReferences([]metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", UID: "1", Controller: new(true)}})
		pods = append(pods, pod)
	}
	got := distinctPods(pods)
	if len(got) != 2 || got[1].GetLabels()["role"] != "primary" || got[1].GetOwnerReferences() != nil {
		t.Errorf("want a replica and the primary, without owners; got %v", got)
	}
}
