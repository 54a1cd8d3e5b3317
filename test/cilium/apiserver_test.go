//go:build linux

package cilium

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
)

// apiServer lists objects that never change. It needs no socket, so it works with the clock of package synctest.
type apiServer struct{ objects []object }

var _ rest.AuthProvider = (*apiServer)(nil)

// servedKinds are the kinds that the server has, by API version.
var servedKinds = map[string][]string{
	"v1":                   {"ConfigMap", "Namespace", "Node", "Pod", "Service"},
	"apps/v1":              {"DaemonSet"},
	"cilium.io/v2":         {"CiliumCIDRGroup", "CiliumClusterwideNetworkPolicy", "CiliumNetworkPolicy", "CiliumNode"},
	"discovery.k8s.io/v1":  {"EndpointSlice"},
	"networking.k8s.io/v1": {"NetworkPolicy"},
}

// newAPIServer returns a server, and a kubeconfig that leads to it. Only an auth provider lets a kubeconfig replace the transport.
func newAPIServer(t *testing.T) (s *apiServer, kubeconfig string) {
	t.Helper()
	s = new(apiServer)
	kubeconfig = filepath.Join(t.TempDir(), "kubeconfig")
	provide := func(string, map[string]string, rest.AuthProviderConfigPersister) (rest.AuthProvider, error) {
		return s, nil
	}
	must(t, rest.RegisterAuthProviderPlugin(kubeconfig, provide))
	config := `{current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
 clusters: [{name: c, cluster: {server: "https://api.invalid"}}], users: [{name: u, user: {auth-provider: {name: "` + kubeconfig + `"}}}]}`
	must(t, os.WriteFile(kubeconfig, []byte(config), 0o600))
	return s, kubeconfig
}

// Login implements [rest.AuthProvider].
func (*apiServer) Login() error { return nil }

// WrapTransport implements [rest.AuthProvider].
func (s *apiServer) WrapTransport(http.RoundTripper) http.RoundTripper { return s }

// RoundTrip answers a request.
func (s *apiServer) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	query := r.URL.Query()
	kind, isServed := kindAt(r.URL.Path)
	switch {
	case !isServed:
		w.WriteHeader(http.StatusNotFound)
	case query.Has("sendInitialEvents"): // the client then asks for a list
		w.WriteHeader(http.StatusBadRequest)
	case query.Has("watch"):
		response := w.Result()
		body, events := io.Pipe()
		response.Body = body
		context.AfterFunc(r.Context(), func() { events.CloseWithError(r.Context().Err()) })
		return response, nil
	default:
		list := s.list(kind, fields.ParseSelectorOrDie(query.Get("fieldSelector")))
		if err := json.NewEncoder(w).Encode(list); err != nil {
			return nil, err
		}
	}
	return w.Result(), nil
}

// kindAt returns the kind whose list has a path.
func kindAt(listPath string) (schema.GroupVersionKind, bool) {
	_, version, _ := strings.Cut(path.Dir(listPath)[1:], "/")
	for _, name := range servedKinds[version] {
		kind := schema.FromAPIVersionAndKind(version, name)
		if plural, _ := meta.UnsafeGuessKindToResource(kind); plural.Resource == path.Base(listPath) {
			return kind, true
		}
	}
	return schema.GroupVersionKind{}, false
}

// list applies only what the selector says about names.
func (s *apiServer) list(kind schema.GroupVersionKind, selector fields.Selector) map[string]any {
	name, hasName := selector.RequiresExactMatch("metadata.name")
	items := []object{}
	for _, o := range s.objects {
		if o.GroupVersionKind() == kind && (!hasName || o.GetName() == name) {
			items = append(items, o)
		}
	}
	return map[string]any{
		"apiVersion": kind.GroupVersion().String(),
		"kind":       kind.Kind + "List",
		"metadata":   map[string]string{"resourceVersion": "1"},
		"items":      items,
	}
}
