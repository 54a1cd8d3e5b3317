package server

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/log/eventpb"
)

// remoteKit is a kit that also answers calls over TCP.
type remoteKit struct {
	*kit
	authority *trust.Authority
	address   string
}

func newRemoteKit(t *testing.T, authority *trust.Authority, change ...func(*Config)) *remoteKit {
	t.Helper()
	k := &remoteKit{authority: authority}
	k.kit = newKit(t, append([]func(*Config){func(c *Config) { c.CA = authority }}, change...)...)
	credentials, err := trust.Parse(k.bundle(t, "server-1", "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	p, err := port.Listen(t.Context(), port.Config{Address: "127.0.0.1:0", Credentials: credentials, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 2)
	go func() { served <- k.server.ServeNATS(ctx, p.Listener(port.NATS)) }()
	go func() { served <- k.server.ServeRemote(ctx, p.Listener(port.API)) }()
	t.Cleanup(func() {
		stop()
		if err := errors.Join(<-served, <-served); err != nil {
			t.Errorf("serve: %v", err)
		}
		p.Close()
	})
	k.address = p.Addr().String()
	return k
}

func newAuthority(t *testing.T) *trust.Authority {
	t.Helper()
	a, err := trust.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// bundle makes a certificate without recording it in the log.
func (k *remoteKit) bundle(t *testing.T, id string, hosts ...string) []byte {
	t.Helper()
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := k.authority.Issue(key.Public(), id, hosts, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	b, err := key.Bundle(der, k.authority.Certificate())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (k *remoteKit) as(t *testing.T, bundle []byte, opts ...api.Option) *api.Client {
	t.Helper()
	credentials, err := trust.Parse(bundle)
	if err != nil {
		t.Fatal(err)
	}
	c, err := api.New(k.address, append(opts, api.WithCredentials(credentials), api.WithoutSession())...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// person asks for a certificate over the unix socket, as an admin.
func (k *remoteKit) person(t *testing.T, name string, role eventpb.Role) (id string, bundle []byte) {
	t.Helper()
	return k.scoped(t, name, role, nil)
}

// scoped is like person, with a scope.
func (k *remoteKit) scoped(t *testing.T, name string, role eventpb.Role, scope *eventpb.Scope) (id string, bundle []byte) {
	t.Helper()
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	resp, err := k.Certificates.Create(t.Context(), connect.NewRequest(&varvev1.CreateCertificateRequest{Name: name, Role: role, PublicKey: key.Public(), Scope: scope}))
	if err != nil {
		t.Fatal(err)
	}
	bundle, err = key.Bundle(resp.Msg.Der, resp.Msg.Authority)
	if err != nil {
		t.Fatal(err)
	}
	return resp.Msg.Certificate.Id, bundle
}

func label(c *api.Client, team string) error {
	_, err := c.Namespaces.Apply(context.Background(), connect.NewRequest(&varvev1.ApplyNamespaceRequest{Name: "shop", Labels: map[string]string{"team": team}}))
	return err
}

func list(c *api.Client) error {
	_, err := c.Namespaces.List(context.Background(), connect.NewRequest(&varvev1.ListNamespacesRequest{}))
	return err
}

func TestWhatACertificateIsGoodFor(t *testing.T) {
	k := newRemoteKit(t, newAuthority(t))
	_, admin := k.person(t, "anna", eventpb.Role_ROLE_ADMIN)
	_, reader := k.person(t, "grafana", eventpb.Role_ROLE_READER)
	k.elsewhere(t, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n2", ServerId: "server-2"}}})
	const denied, unknown = connect.CodePermissionDenied, connect.CodeUnauthenticated
	for _, tt := range []struct {
		name        string
		bundle      []byte
		read, write connect.Code // 0: allowed
	}{
		{"admin", admin, 0, 0},
		{"reader", reader, 0, denied},
		{"node", k.bundle(t, "server-2", "h"), 0, denied},
		{"an id that the log does not know", k.bundle(t, "nobody"), unknown, unknown},
	} {
		for protocol, opts := range map[string][]api.Option{"connect": nil, "grpc": {api.WithGRPC()}} {
			c := k.as(t, tt.bundle, opts...)
			for what, got := range map[string]struct {
				err  error
				want connect.Code
			}{"read": {list(c), tt.read}, "write": {label(c, tt.name), tt.write}} {
				if got.want == 0 && got.err != nil || got.want != 0 && connect.CodeOf(got.err) != got.want {
					t.Errorf("%s, %s: %s: %v, want code %v", tt.name, protocol, what, got.err, got.want)
				}
			}
		}
	}
	// The event names the caller.
	resp, err := k.Log.Read(t.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{"namespace/shop"}}}))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Close()
	if !resp.Receive() || !strings.HasPrefix(resp.Msg().Event.GetActor().GetName(), "tls:name=anna,id=") {
		t.Errorf("the event is of %v, %v", resp.Msg().GetEvent().GetActor(), resp.Err())
	}
}

// Only somebody who may restore can make a restorer's certificate, also by appending the event directly.
func TestAdminCannotMakeARestorer(t *testing.T) {
	k := newRemoteKit(t, newAuthority(t))
	id, admin := k.person(t, "anna", eventpb.Role_ROLE_ADMIN)
	c := k.as(t, admin)
	_, err := c.Certificates.Create(t.Context(), connect.NewRequest(&varvev1.CreateCertificateRequest{Name: "x", Role: eventpb.Role_ROLE_RESTORER, PublicKey: newKey(t).Public()}))
	codeIs(t, err, connect.CodePermissionDenied)
	_, err = c.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_CredentialIssued{
		CredentialIssued: &eventpb.CredentialIssued{Id: id, Kind: eventpb.CredentialKind_CERTIFICATE, Role: eventpb.Role_ROLE_RESTORER, Name: "anna"},
	}}}}))
	codeIs(t, err, connect.CodePermissionDenied)
}

func newKey(t *testing.T) *trust.Key {
	t.Helper()
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func TestRevokedInTheMiddleOfAStream(t *testing.T) {
	k := newRemoteKit(t, newAuthority(t))
	id, bundle := k.person(t, "anna", eventpb.Role_ROLE_ADMIN)
	c := k.as(t, bundle)
	stream, err := c.Log.Subscribe(t.Context(), connect.NewRequest(&varvev1.SubscribeRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		t.Fatal(stream.Err())
	}
	if _, err := k.Certificates.Revoke(t.Context(), connect.NewRequest(&varvev1.RevokeCertificateRequest{Id: id})); err != nil {
		t.Fatal(err)
	}
	if err := list(c); connect.CodeOf(err) != connect.CodeUnauthenticated || !strings.Contains(err.Error(), "is no longer valid") {
		t.Errorf("the next call: %v", err)
	}
	for stream.Receive() { //nolint:revive // until it ends
	}
	if err := stream.Err(); connect.CodeOf(err) != connect.CodeUnauthenticated || !strings.Contains(err.Error(), "is no longer valid") {
		t.Errorf("the stream ended with %v", err)
	}
}

func TestExpiredCertificateIsRefusedInWords(t *testing.T) {
	k := newRemoteKit(t, newAuthority(t))
	synctest.Test(t, func(t *testing.T) {
		credentials, err := trust.Parse(k.bundle(t, "anna"))
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Hour) //nolint:forbidigo // the bubble's clock
		_, err = access.CertificateActor(k.log.View(), credentials.Certificate())
		if connect.CodeOf(err) != connect.CodeUnauthenticated || !strings.Contains(err.Error(), "expired at") {
			t.Error(err)
		}
	})
}

// HTTP/1.1 and JSON, like curl.
func TestJSONWithACertificate(t *testing.T) {
	k := newRemoteKit(t, newAuthority(t))
	_, bundle := k.person(t, "grafana", eventpb.Role_ROLE_READER)
	credentials, err := trust.Parse(bundle)
	if err != nil {
		t.Fatal(err)
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: credentials.Client("server-1")}}
	defer client.CloseIdleConnections()
	for method, want := range map[string]string{
		"NamespaceService/List":  `"revision"`,
		"NamespaceService/Apply": `"you may only read: Apply needs the certificate of an admin"`,
		"PeerService/Commit":     `"only nodes of the cluster may call Commit"`,
	} {
		resp, err := client.Post("https://"+k.address+"/varve.v1."+method, "application/json", strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || !strings.Contains(string(body), want) {
			t.Errorf("%s: %s, %v; want %s", method, body, err, want)
		}
	}
}

// If a worker refuses a change, the client automatically calls a voter.
func TestWorkerSendsPeopleToVoters(t *testing.T) {
	authority := newAuthority(t)
	voter := newRemoteKit(t, authority)
	worker := newRemoteKit(t, authority, func(c *Config) {
		c.Worker, c.CA = true, nil
		c.Voters = func() []string { return []string{"127.0.0.1:1", voter.address} } // the first address does not answer
	})
	id, bundle := voter.person(t, "anna", eventpb.Role_ROLE_ADMIN)
	known := &eventpb.CredentialIssued{Id: id, Kind: eventpb.CredentialKind_CERTIFICATE, Role: eventpb.Role_ROLE_ADMIN, Name: "anna"}
	admin := Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}
	issued := &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: known}}
	e, err := worker.server.wired().api.Writer.EventOf(admin, issued)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := worker.log.Append(t.Context(), e); err != nil { // stands for the worker following the voter's log
		t.Fatal(err)
	}
	if err := label(worker.as(t, bundle), "sales"); err != nil {
		t.Fatal(err)
	}
	if _, ok := worker.log.View().Namespace("shop"); ok {
		t.Error("the worker did it itself")
	}
	if ns, ok := voter.log.View().Namespace("shop"); !ok || ns.Labels["team"] != "sales" {
		t.Error("the voter did not do it")
	}
	// A client on the unix socket has no certificate, so it cannot call a voter automatically.
	if err := label(worker.Client, "sales"); connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), "varve --server 127.0.0.1:1") {
		t.Error(err)
	}
}

func TestClientContinuesWithARenewedCertificate(t *testing.T) {
	k := newRemoteKit(t, newAuthority(t))
	oldID, old := k.person(t, "anna", eventpb.Role_ROLE_READER)
	newID, renewed := k.person(t, "anna", eventpb.Role_ROLE_READER)
	path := filepath.Join(t.TempDir(), "anna.pem")
	if err := trust.Save(path, old); err != nil {
		t.Fatal(err)
	}
	credentials, err := trust.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	c, err := api.New(k.address, api.WithCredentials(credentials), api.WithoutSession())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	revoke := func(id string) error {
		_, err := k.Certificates.Revoke(t.Context(), connect.NewRequest(&varvev1.RevokeCertificateRequest{Id: id}))
		return err
	}
	// When Follow connects again, the new certificate ends too. That refusal is final.
	options := api.FollowOptions{OnRetry: func(error) error { return revoke(newID) }}
	err = api.Follow(t.Context(), []*api.Client{c}, options, func(r *varvev1.Record) error {
		if r.Revision > 1 {
			return nil
		}
		return errors.Join(list(c), trust.Save(path, renewed), revoke(oldID), list(c))
	})
	if connect.CodeOf(err) != connect.CodeUnauthenticated || !strings.Contains(err.Error(), newID) {
		t.Errorf("Follow ended with %v; want a refusal of %s", err, newID)
	}
}
