package server

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log/eventpb"
)

// authors is a fake that notes who changes endpoints.
type authors struct {
	endpoints
	names chan string
}

func (a authors) SetLabels(_ context.Context, actor string, _ fsm.EndpointRef, _ map[string]string, _ []string) error {
	a.names <- actor
	return nil
}

func (a authors) Configure(_ context.Context, actor string, _ fsm.EndpointRef, _ endpoint.Options) error {
	a.names <- actor
	return nil
}

func (a authors) want(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for len(a.names) > 0 {
		got = append(got, <-a.names)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the changes are by %q, want %q", got, want)
	}
}

func TestEndpointChangesAtAnotherNode(t *testing.T) {
	changed := authors{names: make(chan string, 10)}
	k := newRemoteKit(t, newAuthority(t), func(c *Config) { c.Endpoints = changed })
	k.endpoint(t, "web", "web", "10.1.0.2", 2)
	for _, name := range []string{"voter", "worker"} {
		k.fact(t, name, testevent.Node(name, func(n *eventpb.NodeJoined) { n.ServerId, n.Worker = name, name == "worker" }))
	}
	// The endpoint's node, as another node reaches it.
	ownerFor := func(node string) OtherNode {
		credentials, err := trust.Parse(k.bundle(t, node))
		if err != nil {
			t.Fatal(err)
		}
		transport := &http.Transport{TLSClientConfig: credentials.Client("server-1")}
		t.Cleanup(transport.CloseIdleConnections)
		return OtherNode{Name: testNode, HTTP: &http.Client{Transport: transport}, URL: "https://" + k.address}
	}
	const anna = "unix:uid=1000,gid=1000,pid=7"
	ctx := access.WithPeer(t.Context(), &access.Peer{Actor: Actor{Role: eventpb.Role_ROLE_ADMIN, Name: anna}})
	label := &varvev1.SetEndpointLabelsRequest{Name: "web", Set: map[string]string{"app": "db"}}
	at := func(node string, others ...OtherNode) varvev1connect.EndpointServiceHandler {
		c := k.server.Config
		c.Node, c.Endpoints, c.OtherNodes = node, endpoints{}, func() []OtherNode { return others }
		return New(c).wired().api.Use[*endpoint.Service]()
	}
	wantRefusal := func(service varvev1connect.EndpointServiceHandler, code connect.Code, text string) *connect.Error {
		t.Helper()
		_, err := service.SetLabels(ctx, connect.NewRequest(label))
		refusal, ok := errors.AsType[*connect.Error](err)
		if !ok || refusal.Code() != code || !strings.Contains(refusal.Message(), text) {
			t.Fatalf("got %v, want %s with %q", err, code, text)
		}
		return refusal
	}

	voter := at("voter", ownerFor("voter"))
	_, labelErr := voter.SetLabels(ctx, connect.NewRequest(label))
	_, configErr := voter.Configure(ctx, connect.NewRequest(&varvev1.ConfigureEndpointRequest{Name: "web", PolicyAuditMode: new(true)}))
	if err := errors.Join(labelErr, configErr); err != nil {
		t.Fatal(err)
	}
	changed.want(t, anna+",via=voter", anna+",via=voter")

	// A worker names the voters, and the endpoint's node does not rely on that.
	wantRefusal(at("worker", ownerFor("worker")), connect.CodeFailedPrecondition, "call a voter")
	send := func(client varvev1connect.EndpointServiceClient, author string) error {
		req := connect.NewRequest(label)
		req.Header().Set("Varve-Author", connect.EncodeBinaryHeader([]byte(author)))
		_, err := client.SetLabels(t.Context(), req)
		return err
	}
	from := func(node string) varvev1connect.EndpointServiceClient {
		owner := ownerFor(node)
		return varvev1connect.NewEndpointServiceClient(owner.HTTP, owner.URL)
	}
	codeIs(t, send(from("worker"), anna), connect.CodePermissionDenied)
	codeIs(t, send(from("voter"), ""), connect.CodeInvalidArgument)
	_, err := from("voter").Delete(t.Context(), connect.NewRequest(&varvev1.DeleteEndpointRequest{Name: "web"}))
	codeIs(t, err, connect.CodePermissionDenied)
	_, delegate := k.scoped(t, "team", eventpb.Role_ROLE_DELEGATE, &eventpb.Scope{Namespaces: []string{"default"}})
	codeIs(t, send(k.as(t, delegate).Endpoints, anna), connect.CodePermissionDenied)
	changed.want(t)

	// Only a node can name the author.
	id, admin := k.person(t, "bob", eventpb.Role_ROLE_ADMIN)
	if err := send(k.as(t, admin).Endpoints, anna); err != nil {
		t.Fatal(err)
	}
	changed.want(t, "tls:name=bob,id="+id)

	// An older release lets no node change endpoints.
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = connect.NewErrorWriter().Write(w, r, access.Denied("nodes may not call SetLabels"))
	}))
	defer older.Close()
	voter = at("voter", OtherNode{Name: testNode, HTTP: older.Client(), URL: older.URL})
	wantRefusal(voter, connect.CodeFailedPrecondition, "upgrade it, or run the command on node n1")
	older.Close()
	if wantRefusal(voter, connect.CodeUnavailable, "node n1 does not answer").Meta().Get(socket.UnchangedHeader) == "" {
		t.Error("the error does not say that nothing was changed")
	}
	wantRefusal(at("voter"), connect.CodeFailedPrecondition, "no address")
}
