//go:build apiserver

package kubernetes

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/login"
	"github.com/varve-net/varve/internal/testkit/testkube"
)

// selfSignedUser returns a client certificate that is its own CA.
func selfSignedUser(t *testing.T, name, group string) rest.TLSClientConfig {
	t.Helper()
	public, key, _ := ed25519.GenerateKey(nil)
	subject := pkix.Name{CommonName: name, Organization: []string{group}} //nolint:misspell // the field of package pkix
	template := &x509.Certificate{Subject: subject, NotAfter: time.Now().Add(time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}
	der, _ := x509.MarshalPKCS8PrivateKey(key)
	return rest.TLSClientConfig{
		Insecure: true,
		CertData: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
		KeyData:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}),
	}
}

// loginTransport calls a login server, and keeps the header of the last request.
type loginTransport struct {
	server *login.Server
	header http.Header
}

func (l *loginTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	l.header = r.Header
	w := httptest.NewRecorder()
	l.server.Handler().ServeHTTP(w, r)
	return w.Result(), nil
}

// loginSees logs in, and returns the limit or the error.
func loginSees(t *testing.T, server *login.Server, user *rest.Config) string {
	t.Helper()
	client, err := NewClient(user, "")
	if err != nil {
		t.Fatal(err)
	}
	transport := &loginTransport{server: server}
	session := &login.Client{Transport: transport, Prove: (&Kubectl{client: client}).Prove, Warn: func(text string) { t.Error(text) }}
	if err := session.Start(t.Context()); err != nil {
		return err.Error()
	}
	defer session.Close()
	rights, err := server.Lookup(transport.header)()
	if err != nil {
		t.Fatal(err)
	}
	if rights.Limit == nil {
		return rights.User + " sees everything"
	}
	for namespace, since := range rights.Limit.SinceNS {
		if age := time.Since(time.Unix(0, since)); age < 0 || age > time.Hour {
			t.Errorf("namespace %s has the age %s", namespace, age)
		}
	}
	return fmt.Sprintf("%s sees %s.", rights.User, rights.Limit)
}

func TestLoginAtAPIServer(t *testing.T) {
	t.Parallel()
	certificate := selfSignedUser(t, "anna", "team-a")
	ca, tokens := filepath.Join(t.TempDir(), "ca"), filepath.Join(t.TempDir(), "tokens")
	users := testkube.Token + ",admin,1,system:masters\nbob-token,bob,2,team-b\n"
	if err := errors.Join(os.WriteFile(ca, certificate.CertData, 0o600), os.WriteFile(tokens, []byte(users), 0o600)); err != nil {
		t.Fatal(err)
	}
	s := newAPIServer(t, "--client-ca-file="+ca, "--token-auth-file="+tokens)
	admin := s.client()
	cluster, err := admin.Logins()
	if err != nil {
		t.Fatal(err)
	}
	server := login.NewServer(cluster)
	anna := &rest.Config{Host: s.URL(), TLSClientConfig: certificate}
	bob := s.config()
	bob.BearerToken = "bob-token"
	awaitSees := func(user *rest.Config, want string) {
		t.Helper()
		s.await(want, func() bool { return strings.Contains(loginSees(t, server, user), want) })
	}
	rbac := func(resource string) schema.GroupVersionResource {
		return schema.GroupVersionResource{Group: "rbac.authorization.k8s.io", Version: "v1", Resource: resource}
	}
	const role = `{"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": %q},
		"rules": [{"verbs": [%q], "apiGroups": [%q], "resources": [%q]}]}`
	const binding = `{"apiVersion": "rbac.authorization.k8s.io/v1", "kind": %q, "metadata": {"name": "b", "namespace": %q},
		"roleRef": {"kind": "ClusterRole", "name": %q}, "subjects": [{"kind": "Group", "name": %q}]}`

	awaitSees(s.config(), "admin sees everything")
	awaitSees(anna, "access.groups")
	s.apply(admin, rbac("clusterroles"), fmt.Sprintf(role, "login", "create", "certificates.k8s.io", "certificatesigningrequests"))
	s.apply(admin, rbac("clusterrolebindings"), fmt.Sprintf(binding, "ClusterRoleBinding", "", "login", "system:authenticated"))
	awaitSees(anna, "user anna: may see no namespace")
	s.apply(admin, rbac("clusterroles"), fmt.Sprintf(role, "flows", "get", "varve.net", "flows"))
	for _, team := range []string{"team-a", "team-b"} {
		s.apply(admin, schema.GroupVersionResource{Version: "v1", Resource: "namespaces"},
			`{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "`+team+`"}}`)
		s.apply(admin, rbac("rolebindings"), fmt.Sprintf(binding, "RoleBinding", team, "flows", team))
	}
	awaitSees(anna, "anna sees the namespace team-a.")
	awaitSees(bob, "bob sees the namespace team-b.")
	if err := admin.objects.Resource(rbac("rolebindings")).Namespace("team-b").Delete(t.Context(), "b", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	awaitSees(bob, "user bob: may see no namespace")
	wantOnlyLoginsTaken(t.Context(), t, admin, cluster)
}

func wantOnlyLoginsTaken(ctx context.Context, t *testing.T, admin *Client, cluster orchestrator.LoginCluster) {
	t.Helper()
	if err := (&Kubectl{client: admin}).Prove(ctx, "own"); err != nil {
		t.Fatal(err)
	}
	get := func(name string, to any) error {
		return callJSON(ctx, admin.core.Get().AbsPath(signingRequestsPath, name), nil, to)
	}
	var own struct{ Spec map[string]any }
	if err := get("own", &own); err != nil {
		t.Fatal(err)
	}
	own.Spec["signerName"] = "example.com/other"
	other := map[string]any{"metadata": map[string]string{"name": "other"}, "spec": own.Spec}
	if err := callJSON(ctx, admin.core.Post().AbsPath(signingRequestsPath), other, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.Take(ctx, "other"); !errors.Is(err, login.ErrNoRequest) || get("other", nil) != nil {
		t.Errorf("the request of another signer: %v; it must be refused, and stay", err)
	}
	if _, err := cluster.Take(ctx, "own"); err != nil || !apierrors.IsNotFound(get("own", nil)) {
		t.Errorf("the request of a login: %v; it must be deleted", err)
	}
}
