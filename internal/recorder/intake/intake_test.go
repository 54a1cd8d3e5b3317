package intake

import (
	"context"
	"encoding/pem"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/api/hubble/observer/observerconnect"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

// Ends of flows. old has the address of db, and is not in the log.
var ends = map[string]string{"web": "10.1.0.1", "db": "10.1.0.2", "old": "10.1.0.2", "world": "198.51.100.7"}

func shop(tb testing.TB) *memlog.Log {
	tb.Helper()
	l := memlog.New(tb, "default")
	fact := func(stream string, e *eventpb.Event) {
		e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "test"}
		e.Origin = &eventpb.Origin{Cluster: "default", Node: "one"}
		e.Stream = stream
		if results, err := l.Append(tb.Context(), e); err != nil || results[0].Reason != "" {
			tb.Fatal(results, err)
		}
	}
	fact("node/one", &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "one"}}})
	for _, name := range []string{"web", "db"} {
		fact("endpoint/shop/"+name, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
			Ref: &eventpb.EndpointRef{Namespace: "shop", Name: name}, Incarnation: 1, Node: "one", Mac: []byte{2, 0, 0, 0, 0, 0},
			Addresses: [][]byte{netip.MustParseAddr(ends[name]).AsSlice()},
		}}})
	}
	return l
}

// line returns a flow as Hubble prints it. A spec has "FROM:PORT TO:PORT FLAGS", and perhaps more fields of JSON.
func line(at time.Time, spec string) string {
	words := strings.SplitN(spec+" ", " ", 4)
	from, fromPort, _ := strings.Cut(words[0], ":")
	to, toPort, _ := strings.Cut(words[1], ":")
	l4 := fmt.Sprintf(`"UDP":{"source_port":%s,"destination_port":%s}`, fromPort, toPort)
	if words[2] != "udp" {
		l4 = fmt.Sprintf(`"TCP":{"source_port":%s,"destination_port":%s,"flags":{"%s":true}}`,
			fromPort, toPort, strings.ReplaceAll(words[2], "+", `":true,"`))
	}
	pod := func(name string) string {
		if name == "world" {
			return `{"identity":16777217}`
		}
		return fmt.Sprintf(`{"identity":256,"namespace":"shop","pod_name":%q}`, name)
	}
	more := strings.TrimSpace(words[3])
	if !strings.Contains(more, `"verdict"`) {
		more = strings.TrimSuffix(`"verdict":"FORWARDED",`+more, ",")
	}
	return fmt.Sprintf(`{"flow":{"time":%q,"IP":{"source":%q,"destination":%q},"l4":{%s},`+
		`"source":%s,"destination":%s,"newer":{},"trace_observation_point":"TO_OVERLAY",%s}}`,
		at.Format(time.RFC3339Nano), ends[from], ends[to], l4, pod(from), pod(to), more)
}

func parse(tb testing.TB, text string) *observer.GetFlowsResponse {
	tb.Helper()
	m := new(observer.GetFlowsResponse)
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal([]byte(text), m); err != nil {
		tb.Fatal(text, err)
	}
	return m
}

func describe(f *flows.Flow) string {
	text := fmt.Sprint(f.SrcName, " ", f.DstName, " ", f.Port, " ", f.Verdict,
		" x", f.Count, " ", f.Request.String(), " ", strings.Join(f.DstNames, " "))
	for word, is := range map[string]bool{
		"answered": f.Replies.Answered.Count > 0, "refused": f.Replies.Refused.Count > 0, "untracked": f.Untracked,
	} {
		if is {
			text += " " + word
		}
	}
	return strings.Join(strings.Fields(strings.ReplaceAll(text, "shop/", "")), " ")
}

func intakeOf(l *memlog.Log, observe func(flows.Flow, int)) *intake {
	return newIntake(observe, func(context.Context, int64) []fsm.View { return []fsm.View{l.View()} }, newNames(l, "default"))
}

const (
	syn     = "web:4000 db:80 SYN"
	accept  = `db:80 web:4000 SYN+ACK "is_reply":true`
	drop    = `"verdict":"DROPPED","drop_reason_desc":"POLICY_DENIED","traffic_direction":"INGRESS"`
	later   = "" // stands for ten seconds
	request = `"l7":{"type":"%s","http":{"code":%d,"method":"GET","url":"http://db/a?b"}}`
)

func TestEachConnectionIsRecordedOnce(t *testing.T) {
	for want, specs := range map[string][]string{
		"web db 80 FORWARDED x1 answered": {
			syn, syn + ` "is_reply":false`, accept, "web:4000 db:80 ACK", later, "db:80 web:4000 ACK+PSH", "web:4000 db:80 ACK+FIN",
		},
		"web db 80 FORWARDED x1 refused":  {syn, `db:80 web:4000 RST+ACK "is_reply":true`},
		"web db 80 DROPPED x1":            {syn, syn + " " + drop, syn + " " + drop},
		"web db 81 FORWARDED x1 answered": {`db:81 web:4000 ACK "is_reply":true`, later, `web:4000 db:81 ACK "is_reply":false`},
		"web db 82 FORWARDED x1 answered": {`db:82 web:40000 ACK "is_reply":false`},
		"web db 81 FORWARDED x1 GET db/a": {"db:81 web:4000 ACK " + fmt.Sprintf(request, "RESPONSE", 200)},
		"web db 80 DROPPED x1 untracked":  {"web:4000 db:80 ACK " + drop},
		"web db 53 FORWARDED x1 answered": {`web:4000 db:53 udp "is_reply":false`, "db:53 web:4000 udp"},
		"web db 80 AUDIT x1":              {syn + ` "verdict":"AUDIT"`, syn},
		"web old 80 FORWARDED x1":         {"web:4000 old:80 SYN"},
		"web db 80 FORWARDED x3": {`web:0 db:80 SYN "aggregate":{"egress_flow_count":3}`,
			`web:0 db:80 SYN "traffic_direction":"INGRESS","aggregate":{"ingress_flow_count":3}`},
		"web 443 FORWARDED x1 a.example.": {`web:4000 world:443 SYN "destination_names":["A.example"]`},
		"": {
			"web:4000 db:80 ACK", syn + ` "Type":"SOCK"`, syn + ` "verdict":"DROPPED","drop_reason":196`, syn + ` "verdict":"TRACED"`,
		},

		"web db 80 FORWARDED x1; web db 80 FORWARDED x1": {syn, later, "web:4000 db:80 ACK+FIN", syn},
		"web db 80 DROPPED x1; web db 80 FORWARDED x1":   {syn + " " + drop, later, syn},
		"web db 80 FORWARDED x1 GET db/a": {
			"web:4000 db:80 ACK " + fmt.Sprintf(request, "REQUEST", 0),
			`db:80 web:4000 ACK "is_reply":true,` + fmt.Sprintf(request, "RESPONSE", 200),
		},
		"web db 80 DROPPED x1 GET db/a": {
			`web:4000 db:80 ACK "verdict":"DROPPED",` + fmt.Sprintf(request, "REQUEST", 0),
			`db:80 web:4000 ACK "is_reply":true,` + fmt.Sprintf(request, "RESPONSE", 403),
		},
	} {
		var got []string
		in, now := intakeOf(shop(t), func(f flows.Flow, _ int) { got = append(got, describe(&f)) }), time.Now()
		for _, spec := range specs {
			if spec == later {
				now = now.Add(10 * time.Second)
				in.record(t.Context(), now.UnixNano())
			} else if err := in.add(parse(t, line(now, spec)).GetFlow(), now.UnixNano()); err != nil {
				t.Fatal(err)
			}
		}
		in.finish(t.Context())
		if strings.Join(got, "; ") != want {
			t.Errorf("%q: got %q, want %q", specs, got, want)
		}
	}
}

func openStore(t *testing.T, c flows.Config) *flows.Store {
	t.Helper()
	c.Dir, c.Logger = t.TempDir(), slog.New(slog.DiscardHandler)
	store, err := flows.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	return store
}

func readAll(t *testing.T, store *flows.Store, from time.Time) (all []string, gaps []flows.Gap) {
	t.Helper()
	err := store.Read(t.Context(), from.UnixNano(), time.Now().UnixNano(),
		func(f *flows.Flow) error { all = append(all, describe(f)); return nil },
		func(g flows.Gap) error { gaps = append(gaps, g); return nil })
	if err != nil {
		t.Fatal(err)
	}
	return all, gaps
}

func TestAFileIsReadOnceAndItsBadLinesAreNamed(t *testing.T) {
	l, began := shop(t), time.Now().Add(-time.Hour)
	response := `db:53 web:4000 udp ` +
		`"is_reply":true,"l7":{"type":"RESPONSE","dns":{"query":"a.example.","ips":["198.51.100.7"],"qtypes":["A"]}}`
	lines := []string{
		"\ufeff" + line(began, syn), "", "{", strings.Repeat("x", 2*maxLine),
		line(began.Add(time.Minute), response), `{"lost_events":{"num_events_lost":"7"}}`,
	}
	store, marks := openStore(t, flows.Config{Blind: func() bool { return true }}), t.TempDir()
	read := func(texts ...string) string {
		var paths []string
		for _, text := range texts {
			paths = append(paths, filepath.Join(t.TempDir(), "flows.json"))
			if err := os.WriteFile(paths[len(paths)-1], []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		files := &Files{Log: l, Cluster: "default", Past: past.New(past.Config{Log: l, Cluster: "default"}), Store: store, Marks: marks}
		reports, err := files.Read(t.Context(), paths)
		return fmt.Sprint(reports, err)
	}
	first, ofServer := strings.Join(lines, "\r\n"), line(began.Add(time.Millisecond), syn+" "+drop)
	for _, step := range []struct {
		files []string
		want  string
	}{
		{[]string{first, ofServer}, "2 cannot be read: line 3: no flow in JSON; write the file with `hubble observe -o jsonpb`; line 4: longer"},
		{[]string{first}, "0 flows; 2 are left out"},
		{[]string{line(began, "web:1 db:2 SYN")}, "1 are left out"},
		{[]string{"text"}, "] hubble-file: "},
	} {
		if got := read(step.files...); !strings.Contains(got, step.want) {
			t.Errorf("got %q, want %q", got, step.want)
		}
	}
	all, gaps := readAll(t, store, began)
	if want := []string{"web db 80 DROPPED x1", "web db 53 FORWARDED x1 dns a.example answered"}; !slices.Equal(all, want) {
		t.Errorf("got %q, want %q", all, want)
	}
	var lost uint64
	for _, g := range gaps {
		lost += g.Overflowed
	}
	if lost != 2+7+1 || gaps[len(gaps)-1].Overflowed != 0 {
		t.Errorf("the gaps are %+v, want the bad lines, the lost events, the late flow, and the time after the files", gaps)
	}
	if !isOpen(l.View(), learned{fsm.EndpointRef{Namespace: "shop", Name: "web"}, "a.example.", netip.MustParseAddr(ends["world"])}) {
		t.Error("the log lacks the DNS response")
	}
}

func TestANodeAtAnAddressOfCiliumStaysANode(t *testing.T) {
	var got flows.Flow
	in := intakeOf(shop(t), func(f flows.Flow, _ int) { got = f })
	f := parse(t, line(time.Now(), "world:4000 db:80 SYN")).GetFlow()
	f.Source.Labels = []string{"reserved:host"}
	if err := in.add(f, 1); err != nil {
		t.Fatal(err)
	}
	if in.finish(t.Context()); got.SrcIdentity != abi.IdentityHost {
		t.Errorf("got %+v", got)
	}
}

// mockRelay sends what a channel has. nil ends a stream.
type mockRelay struct {
	observerconnect.UnimplementedObserverHandler
	next chan *observer.GetFlowsResponse
}

func (mockRelay) ServerStatus(
	context.Context, *connect.Request[observer.ServerStatusRequest],
) (*connect.Response[observer.ServerStatusResponse], error) {
	return connect.NewResponse(new(observer.ServerStatusResponse)), nil
}

func (m mockRelay) GetFlows(
	ctx context.Context, _ *connect.Request[observer.GetFlowsRequest], to *connect.ServerStream[observer.GetFlowsResponse],
) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case response := <-m.next:
			if response == nil {
				return nil
			}
			if err := to.Send(response); err != nil {
				return err
			}
		}
	}
}

func TestARelayWithTLSThatLosesFlows(t *testing.T) {
	mock, mux := mockRelay{next: make(chan *observer.GetFlowsResponse)}, http.NewServeMux()
	mux.Handle(observerconnect.NewObserverHandler(mock))
	server := httptest.NewUnstartedServer(mux)
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	address := Address{Server: "tls://" + server.Listener.Addr().String(), CAFile: filepath.Join(t.TempDir(), "ca.pem")}
	err := os.WriteFile(address.CAFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	r := &Relay{Address: address, Log: shop(t), Cluster: "default", Logger: slog.New(slog.DiscardHandler)}
	r.Store = openStore(t, flows.Config{Blind: r.Blind, Lost: r.Lost})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })

	mock.next <- parse(t, `{"lost_events":{"num_events_lost":"7"}}`)
	began := time.Now()
	mock.next <- parse(t, line(began, syn))
	mock.next <- nil
	mock.next <- parse(t, `{"node_status":{"state_change":"NODE_UNAVAILABLE","node_names":["two"]}}`)
	testwait.True(t, "the missing node", func() bool {
		_, err := r.Check(ctx)
		return err != nil && strings.Contains(err.Error(), `"two"`)
	})
	stop()
	running.Wait()
	all, gaps := readAll(t, r.Store, began)
	isPause := func(g flows.Gap) bool { return g.Lost == 0 && !g.Stopped && g.ToNS-g.FromNS >= int64(retryPause) }
	tellsOfLost := len(gaps) > 0 && gaps[0].Lost == 7
	if len(all) != 1 || !tellsOfLost || !slices.ContainsFunc(gaps, isPause) {
		t.Errorf("got %q with the gaps %+v, want one flow, the lost ones, and the time without a stream", all, gaps)
	}
}

// Each connection has four flows. Decoding them is the limit.
func BenchmarkFlowFromRelay(b *testing.B) {
	var messages [][]byte
	for port := 1024; port < math.MaxUint16; port += 8 {
		for _, spec := range []string{syn, syn, accept, "web:4000 db:80 ACK+FIN"} {
			wire, err := proto.Marshal(parse(b, line(time.Now(), strings.ReplaceAll(spec, "4000", fmt.Sprint(port)))).GetFlow())
			if err != nil {
				b.Fatal(err)
			}
			messages = append(messages, wire)
		}
	}
	for _, name := range []string{"decode", "record"} {
		b.Run(name, func(b *testing.B) {
			in := intakeOf(shop(b), func(flows.Flow, int) {})
			for i := 0; b.Loop(); i++ {
				f, nowNS := new(flow.Flow), int64(i)*int64(time.Second/10_000)
				err := proto.Unmarshal(messages[i%len(messages)], f)
				if name == "record" && err == nil {
					err = in.add(f, nowNS)
					in.record(b.Context(), nowNS)
				}
				if err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
