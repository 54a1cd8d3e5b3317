package cli

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	v1c "github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/log/eventpb"
)

// bundle returns the content of a file with a credential.
func bundle(t *testing.T, a *trust.Authority, id string, hosts ...string) []byte {
	t.Helper()
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := a.Issue(key.Public(), id, hosts, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	b, err := key.Bundle(der, a.Certificate())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// listen makes the fake agent also answer over TCP.
func (f *fakeAgent) listen(t *testing.T, a *trust.Authority) (address string) {
	t.Helper()
	credentials, err := trust.Parse(bundle(t, a, "node", "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	p, err := port.Listen(t.Context(), port.Config{Address: "127.0.0.1:0", Credentials: credentials, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: f.handler}
	go func() { _ = srv.Serve(p.Listener(port.API)) }()
	t.Cleanup(func() {
		srv.Close()
		p.Close()
	})
	return p.Addr().String()
}

// says runs a command line, and checks its exit code and that its output contains a text.
func says(t *testing.T, code int, want string, stdin string, args ...string) {
	t.Helper()
	got := varve(t, nil, stdin, args...)
	if got.code != code || !strings.Contains(got.stdout+got.stderr, want) {
		t.Errorf("varve %s: %+v; want code %d and %q", strings.Join(args, " "), got, code, want)
	}
}

func TestContexts(t *testing.T) {
	home := t.TempDir()
	t.Setenv("XDG_CONFIG_HOME", home)
	f := everything(t)
	authority, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	address, anna := f.listen(t, authority), bundle(t, authority, "anna")
	credential := filepath.Join(t.TempDir(), "anna.pem")
	if err := trust.Save(credential, anna); err != nil {
		t.Fatal(err)
	}

	says(t, exit.Yes, "*   local", "", "context", "list")
	says(t, exit.Usage, "a credential is missing", "", "policy", "list", "--server", address)
	says(t, exit.Yes, "context prod added", "", "context", "add", "prod", "--server", address, "--credential", credential)
	says(t, exit.Yes, "context staging added", string(anna), "context", "add", "staging", "--server", "staging.example", "--credential", "-")
	info, err := os.Stat(filepath.Join(home, "varve", "config.yaml"))
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("contexts: mode %v, %v", info.Mode(), err)
	}

	says(t, exit.Yes, "lockdown", "", "policy", "list", "--context", "prod")
	says(t, exit.Yes, "lockdown", "", "policy", "list", "--context", "staging", "--server", address)
	says(t, exit.Yes, "commands now use "+address, "", "context", "use", "prod")
	says(t, exit.Yes, "lockdown", "", "policy", "list")
	says(t, exit.Yes, "staging.example:4747", "", "context", "show", "staging")
	says(t, exit.Yes, `"current": true`, "", "context", "show", "-o", "json")
	says(t, exit.Usage, `context "prd": does not exist; there are local, prod, staging`, "", "policy", "list", "--context", "prd")
	says(t, exit.Usage, "cannot be combined with --server or --context", "", "policy", "list", "--context", "prod", "--socket", f.socket)
	if diff := cmp.Diff([]string{"local", "prod", "staging"}, complete(t, f, "context", "use", "")); diff != "" {
		t.Errorf("completions (-want +got):\n%s", diff)
	}
	says(t, exit.Yes, "context prod deleted", "", "context", "delete", "prod")
	says(t, exit.Yes, "*   local", "", "context", "list")

	t.Setenv(connection.ServerEnv, address)
	t.Setenv(connection.CredentialEnv, credential)
	says(t, exit.Yes, "lockdown", "", "policy", "list")
}

func TestWrongServerIsNamed(t *testing.T) {
	f := everything(t)
	home, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	abroad, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	credential := filepath.Join(t.TempDir(), "anna.pem")
	if err := trust.Save(credential, bundle(t, home, "anna")); err != nil {
		t.Fatal(err)
	}
	t.Setenv(connection.CredentialEnv, credential)
	address := f.listen(t, abroad)
	says(t, exit.Failure, address+": its certificate was not issued by this cluster's authority", "", "policy", "list", "--server", address)
	says(t, exit.Failure, "ask an admin for a new certificate", "", "policy", "list", "--server", address)
	says(t, exit.Failure, "127.0.0.1:1: connection refused; does an agent run there", "", "policy", "list", "--server", "127.0.0.1:1")
	says(t, exit.Usage, `--server: address "a b": is not HOST or HOST:PORT`, "", "policy", "list", "--server", "a b")
}

func TestCertificates(t *testing.T) {
	f := startFakeAgent(t)
	authority, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	known := []*varvev1.Certificate{
		{Id: "aaaaaaaa", Name: "anna", Role: eventpb.Role_ROLE_ADMIN, ExpiresUnixNs: at.UnixNano(), Revision: 7},
		{Id: "bbbbbbbb", Name: "ci", Role: eventpb.Role_ROLE_READER, ExpiresUnixNs: at.UnixNano(), Revision: 8},
		{Id: "cccccccc", Name: "ci", Role: eventpb.Role_ROLE_READER, ExpiresUnixNs: at.UnixNano(), Revision: 9},
	}
	f.on(v1c.CertificateServiceListProcedure, &varvev1.ListCertificatesResponse{Certificates: known})
	f.on(v1c.CertificateServiceRevokeProcedure, &varvev1.RevokeCertificateResponse{Revision: 10})
	f.fail(v1c.CertificateServiceCreateProcedure, connect.CodeFailedPrecondition, "this node does not vote")
	says(t, exit.No, "this node does not vote", "", "certificate", "create", "anna", "--socket", f.socket)
	says(t, exit.Usage, `"30x" is no duration`, "", "certificate", "create", "anna", "--expires", "30x")

	says(t, exit.Yes, "reader", "", "certificate", "list", "--socket", f.socket)
	says(t, exit.Yes, "certificate aaaaaaaa revoked at revision 10", "", "certificate", "revoke", "anna", "--socket", f.socket)
	says(t, exit.Yes, "certificate cccccccc revoked", "", "certificate", "revoke", "cccccccc", "--socket", f.socket)
	says(t, exit.Usage, "bbbbbbbb, cccccccc", "", "certificate", "revoke", "ci", "--socket", f.socket)
	says(t, exit.No, `certificate "eva": does not exist`, "", "certificate", "revoke", "eva", "--socket", f.socket)

	// The certificate in the answer is for another key, so the command must refuse it.
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := authority.Issue(key.Public(), "aaaaaaaa", nil, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	f.on(v1c.CertificateServiceCreateProcedure, &varvev1.CreateCertificateResponse{Certificate: known[0], Der: der, Authority: authority.Certificate()})
	says(t, exit.Failure, "does not belong to the certificate", "", "certificate", "create", "anna", "--expires", "2d", "--role", "reader", "--socket", f.socket)
	asked := last[*varvev1.CreateCertificateRequest](t, f)
	if asked.LifetimeNs != int64(48*time.Hour) || asked.Role != eventpb.Role_ROLE_READER {
		t.Errorf("asked for %v", asked)
	}
}

func TestRenewalKeepsRightsAndLifetime(t *testing.T) {
	f := startFakeAgent(t)
	scope := &eventpb.Scope{Namespaces: []string{"shop"}}
	f.on(v1c.CertificateServiceListProcedure, &varvev1.ListCertificatesResponse{Certificates: []*varvev1.Certificate{
		{Id: "a1", Name: "anna", Role: eventpb.Role_ROLE_READER, Revision: 5},
		{Id: "a2", Name: "anna", Role: eventpb.Role_ROLE_ADMIN, Revision: 6},
		{Id: "c1", Name: "ci", Role: eventpb.Role_ROLE_DELEGATE, Scope: scope, Revision: 7},
		{Id: "c2", Name: "ci", Role: eventpb.Role_ROLE_DELEGATE, Scope: scope, Revision: 8, ExpiresUnixNs: at.Add(time.Hour).UnixNano()},
		{Id: "p1", Name: "../path", Role: eventpb.Role_ROLE_READER, Revision: 9},
	}})
	f.on(v1c.LogServiceReadProcedure, &varvev1.Record{Revision: 8, TimeUnixNs: at.Add(time.Second).UnixNano()})
	f.fail(v1c.CertificateServiceCreateProcedure, connect.CodeFailedPrecondition, "no vote")
	says(t, exit.Usage, "give the id of one: a1, a2", "", "certificate", "renew", "anna", "--socket", f.socket)
	says(t, exit.Usage, "name the file to write", "", "certificate", "renew", "p1", "--socket", f.socket)
	for _, lifetime := range []time.Duration{time.Hour, 0} {
		says(t, exit.No, "no vote", "", "certificate", "renew", "ci", "--socket", f.socket)
		got := last[*varvev1.CreateCertificateRequest](t, f)
		want := &varvev1.CreateCertificateRequest{
			Name: "ci", Role: eventpb.Role_ROLE_DELEGATE, Scope: scope, LifetimeNs: int64(lifetime), PublicKey: got.PublicKey,
		}
		if !proto.Equal(got, want) {
			t.Errorf("asked for %v, want %v", got, want)
		}
		f.fail(v1c.LogServiceReadProcedure, connect.CodeOutOfRange, "deleted")
	}
}

func TestOpenContextFollowsItsFile(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	authority, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	add := func(id string) {
		says(t, exit.Yes, "added", string(bundle(t, authority, id)), "context", "add", "prod", "--server", "127.0.0.1", "--credential", "-")
	}
	add("old")
	warnings := 0
	_, credentials, err := connection.OpenContexts("prod", "", func(error) { warnings++ })
	if err != nil {
		t.Fatal(err)
	}
	says(t, exit.Yes, "deleted", "", "context", "delete", "prod")
	without := credentials.ID()
	add("new")
	if without != "old" || credentials.ID() != "new" || warnings != 1 {
		t.Errorf("certificate %s, then %s, with %d warnings; want old, new and 1", without, credentials.ID(), warnings)
	}
}
