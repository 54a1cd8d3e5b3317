package kubernetes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
)

func TestReplaced(t *testing.T) {
	t.Parallel()
	const deleted = `"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}`
	cases := map[string]struct{ node, pod string }{
		"upgraded":   {`"spec": {}`, deleted},
		"shuts-down": {`"spec": {}`, `"spec": {}`},
		"cordoned":   {`"spec": {"unschedulable": true}`, deleted},
		"deleted":    {deleted, deleted},
		"forbidden":  {`"spec": {}`, deleted},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if path.Base(r.URL.Path) == "forbidden" {
			w.WriteHeader(http.StatusForbidden)
		}
		if node, ok := strings.CutPrefix(r.FormValue("fieldSelector"), "spec.nodeName="); ok && r.FormValue("labelSelector") == agentPods {
			fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "PodList", "items": [{%s}]}`, cases[node].pod)
			return
		}
		fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "Node", %s}`, cases[path.Base(r.URL.Path)].node)
	}))
	defer server.Close()
	core, err := rest.RESTClientFor(&rest.Config{Host: server.URL, ContentConfig: rest.ContentConfig{
		GroupVersion: &corev1.SchemeGroupVersion, NegotiatedSerializer: serializer.NewCodecFactory(scheme).WithoutConversion(),
	}})
	if err != nil {
		t.Fatal(err)
	}
	for name := range cases {
		if got, err := (&Client{core: core}).Replaced(t.Context(), name); err != nil || got != (name == "upgraded") {
			t.Errorf("%s: %t, %v", name, got, err)
		}
	}
}
