package kubernetes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
)

func TestLeaving(t *testing.T) {
	t.Parallel()
	nodes := map[string]string{
		"drained": `"spec": {"taints": [{"key": "node.kubernetes.io/unschedulable"}]}`,
		"scaled":  `"spec": {"taints": [{"key": "ToBeDeletedByClusterAutoscaler"}]}`,
		"deleted": `"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}`,
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "Node", %s}`, nodes[path.Base(r.URL.Path)])
	}))
	defer server.Close()
	core, err := rest.RESTClientFor(&rest.Config{Host: server.URL, ContentConfig: rest.ContentConfig{
		GroupVersion: &corev1.SchemeGroupVersion, NegotiatedSerializer: serializer.NewCodecFactory(scheme).WithoutConversion(),
	}})
	if err != nil {
		t.Fatal(err)
	}
	for name := range nodes {
		if got, err := (&Client{core: core}).Leaving(t.Context(), name); err != nil || got != (name != "drained") {
			t.Errorf("%s: %t, %v", name, got, err)
		}
	}
}
