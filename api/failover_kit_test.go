package api_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/socket"
)

// farm is some servers of one cluster, each behind a relay, and a client of all.
type farm struct {
	*testing.T
	nodes  []*farmNode
	client *api.Client

	mu      sync.Mutex
	reports []string // the chosen server and the skipped ones, on one line each time
}

// farmNode answers every call. Its fields may change between calls.
type farmNode struct {
	address    string // of the relay
	listener   net.Listener
	leaderless atomic.Bool
	frozen     atomic.Bool // the relay passes nothing, as if the process were stopped

	mu     sync.Mutex
	conns  []net.Conn
	answer func(ctx context.Context, send func(proto.Message) error) error // nil: one empty message
	got    [][]byte                                                        // each call but the probes, with all its messages
	probes int
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func issue(t *testing.T, a *trust.Authority, id string) *trust.Credentials {
	t.Helper()
	key, err := trust.NewKey()
	must(t, err)
	der, err := a.Issue(key.Public(), id, []string{"127.0.0.1"}, time.Hour)
	must(t, err)
	bundle, err := key.Bundle(der, a.Certificate())
	must(t, err)
	credentials, err := trust.Parse(bundle)
	must(t, err)
	return credentials
}

// newFarm starts three nodes. The client knows the first known of them.
func newFarm(t *testing.T, known int, options ...api.Option) *farm {
	t.Helper()
	authority, err := trust.NewAuthority()
	must(t, err)
	f := &farm{T: t}
	var addresses []string
	for range 3 {
		n := startFarmNode(t, issue(t, authority, "node"))
		f.nodes = append(f.nodes, n)
		addresses = append(addresses, n.address)
	}
	report := func(server string, skipped []error) {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, cause := range skipped {
			address, _, _ := strings.Cut(cause.Error(), ": ")
			server += " not " + address
		}
		f.reports = append(f.reports, strings.NewReplacer(addresses[0], "a", addresses[1], "b", addresses[2], "c").Replace(server))
	}
	common := []api.Option{
		api.WithCredentials(issue(t, authority, "anna")), api.WithoutSession(), api.WithServerReport(report), api.WithShortTimes(time.Minute),
	}
	f.client, err = api.New(strings.Join(addresses[:known], ","), append(common, options...)...)
	must(t, err)
	t.Cleanup(f.client.Close)
	return f
}

func startFarmNode(t *testing.T, credentials *trust.Credentials) *farmNode {
	t.Helper()
	p, err := port.Listen(t.Context(), port.Config{Address: "127.0.0.1:0", Credentials: credentials, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	n := &farmNode{}
	n.listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	n.address = n.listener.Addr().String()
	server := &http.Server{Handler: n, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)}
	go func() { _ = server.Serve(p.Listener(port.API)) }()
	go n.relay(t.Context(), p.Addr().String())
	t.Cleanup(func() {
		n.kill()
		server.Close()
		p.Close()
	})
	return n
}

func (n *farmNode) relay(ctx context.Context, to string) {
	for {
		outer, err := n.listener.Accept()
		if err != nil {
			return
		}
		inner, err := new(net.Dialer).DialContext(ctx, "tcp", to)
		if err != nil {
			outer.Close()
			return
		}
		n.mu.Lock()
		n.conns = append(n.conns, outer, inner)
		n.mu.Unlock()
		go n.pass(outer, inner)
		go n.pass(inner, outer)
	}
}

func (n *farmNode) pass(from, to net.Conn) {
	defer to.Close()
	buf := make([]byte, 32<<10)
	for {
		size, err := from.Read(buf)
		if err == nil && !n.frozen.Load() {
			_, err = to.Write(buf[:size])
		}
		if err != nil {
			return
		}
	}
}

// kill ends all connections, and refuses new ones.
func (n *farmNode) kill() {
	n.listener.Close()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		c.Close()
	}
}

// on sets how the node answers a call that it has got.
func (n *farmNode) on(answer func(ctx context.Context, send func(proto.Message) error) error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.answer = answer
}

func (n *farmNode) failWith(err error) {
	n.on(func(context.Context, func(proto.Message) error) error { return err })
}

// dieBeforeAnswer makes the node take the next call, and die.
func (n *farmNode) dieBeforeAnswer() {
	n.on(func(context.Context, func(proto.Message) error) error {
		n.kill()
		return errors.New("nobody gets this")
	})
}

func (n *farmNode) calls() [][]byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.got)
}

func (n *farmNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get(api.LinearizableHeader) == socket.Probe {
		connect.NewUnaryHandler(r.URL.Path, n.probe).ServeHTTP(w, r)
		return
	}
	if strings.HasPrefix(r.Header.Get("Content-Type"), "application/connect+") {
		connect.NewBidiStreamHandler(r.URL.Path, n.stream).ServeHTTP(w, r)
		return
	}
	connect.NewUnaryHandler(r.URL.Path, n.unary).ServeHTTP(w, r)
}

// anyMessage keeps the fields of each message, as unknown ones.
type anyMessage = emptypb.Empty

func asAny(m proto.Message) (*anyMessage, error) {
	b, err := proto.Marshal(m)
	out := new(anyMessage)
	out.ProtoReflect().SetUnknown(b)
	return out, err
}

func (n *farmNode) probe(context.Context, *connect.Request[anyMessage]) (*connect.Response[anyMessage], error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.probes++
	if n.leaderless.Load() {
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("no leader"))
	}
	return connect.NewResponse(new(anyMessage)), nil
}

func (n *farmNode) unary(ctx context.Context, req *connect.Request[anyMessage]) (*connect.Response[anyMessage], error) {
	var answer *anyMessage
	err := n.handle(ctx, req.Msg.ProtoReflect().GetUnknown(), func(m proto.Message) (err error) {
		answer, err = asAny(m)
		return err
	})
	if err != nil {
		return nil, err
	}
	return connect.NewResponse(answer), nil
}

func (n *farmNode) stream(ctx context.Context, stream *connect.BidiStream[anyMessage, anyMessage]) error {
	var request []byte
	for {
		m, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		request = append(request, m.ProtoReflect().GetUnknown()...)
	}
	return n.handle(ctx, request, func(m proto.Message) error {
		answer, err := asAny(m)
		return errors.Join(err, stream.Send(answer))
	})
}

func (n *farmNode) handle(ctx context.Context, request []byte, send func(proto.Message) error) error {
	n.mu.Lock()
	n.got = append(n.got, request)
	answer := n.answer
	n.mu.Unlock()
	if answer == nil {
		return send(new(anyMessage))
	}
	return answer(ctx, send)
}

// wantCalls checks how many calls each node has got.
func (f *farm) wantCalls(want ...int) {
	f.Helper()
	var got []int
	for _, n := range f.nodes {
		got = append(got, len(n.calls()))
	}
	if !slices.Equal(got, want) {
		f.Errorf("the nodes have got %v calls, want %v", got, want)
	}
}

func (f *farm) wantReports(want ...string) {
	f.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.reports, want) {
		f.Errorf("reports: got %q, want %q", f.reports, want)
	}
}

// clientMethod is a call of api.Client.
type clientMethod struct {
	protoreflect.MethodDescriptor
	field int
}

func (m clientMethod) procedure() string {
	return "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
}

// clientMethods returns all calls of the services that api.Client has.
func clientMethods(t *testing.T) (all []clientMethod) {
	t.Helper()
	client := reflect.TypeFor[api.Client]()
	for i := range client.NumField() {
		name, ok := strings.CutSuffix(client.Field(i).Type.Name(), "ServiceClient")
		if !ok {
			continue
		}
		service, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("varve.v1." + name + "Service"))
		must(t, err)
		methods := service.(protoreflect.ServiceDescriptor).Methods()
		for j := range methods.Len() {
			all = append(all, clientMethod{methods.Get(j), i})
		}
	}
	return all
}

// send makes a call with one message, which has one answer.
func (m clientMethod) send(ctx context.Context, c *api.Client, message proto.Message) error {
	method := reflect.ValueOf(c).Elem().Field(m.field).MethodByName(string(m.Name()))
	var results []reflect.Value
	if m.IsStreamingClient() {
		stream := method.Call([]reflect.Value{reflect.ValueOf(ctx)})[0]
		stream.MethodByName("Send").Call([]reflect.Value{reflect.ValueOf(message)})
		results = stream.MethodByName("CloseAndReceive").Call(nil)
	} else {
		request := reflect.New(method.Type().In(1).Elem())
		request.Elem().FieldByName("Msg").Set(reflect.ValueOf(message))
		results = method.Call([]reflect.Value{reflect.ValueOf(ctx), request})
	}
	err, _ := results[1].Interface().(error)
	return err
}
