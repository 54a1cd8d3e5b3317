package server

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/log/eventpb"
)

// If a user logged in and then became root, the event's actor names that user.
func TestActorNamesWhoLoggedIn(t *testing.T) {
	k := newKit(t)
	// A process can set only its own login id.
	login := exec.Command("sh", "-c", `echo 4711 >/proc/self/loginuid && exec curl -sS --unix-socket "$0" -H Content-Type:application/json \
		http://varve/varve.v1.LogService/Append -d '{"events":[{"namespaceSet":{"name":"shop"}}]}'`, k.socket)
	if out, err := login.CombinedOutput(); err != nil || !strings.Contains(string(out), "APPLIED") {
		t.Fatalf("%s: %v", out, err)
	}
	name := ""
	records, err := k.Log.Read(t.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{"namespace/shop"}}}))
	if err != nil {
		t.Fatal(err)
	}
	for records.Receive() {
		name = records.Msg().Event.Actor.Name
	}
	if !strings.HasPrefix(name, fmt.Sprintf("unix:uid=%d,", os.Getuid())) || !strings.HasSuffix(name, ",login=4711") {
		t.Errorf("the actor is %q, want it to end with ,login=4711", name)
	}
}

// A subscription from the beginning gets all records that the log still has. If a client asks for deleted
// records, the error names the oldest one.
func TestSubscribeFromTheOldestKept(t *testing.T) {
	k := newKit(t)
	for range 3 { // more than the newest records, which are also in memory
		var group []*eventpb.Event
		for range 2500 {
			group = append(group, namespaceSet("shop", strings.Repeat("x", 60)))
		}
		k.append(t, group...)
	}
	if err := k.log.History().DropBefore(2600); err != nil {
		t.Fatal(err)
	}
	first := uint64(k.log.First())
	if first < 2 {
		t.Fatalf("the oldest record is %d: nothing was dropped", first)
	}
	next := func(after uint64) (*varvev1.Record, error) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		stream, err := k.Log.Subscribe(ctx, connect.NewRequest(&varvev1.SubscribeRequest{After: after}))
		if err != nil {
			return nil, err
		}
		defer stream.Close()
		if !stream.Receive() {
			return nil, stream.Err()
		}
		return stream.Msg(), nil
	}
	if r, err := next(0); err != nil || r.Revision != first {
		t.Errorf("from the oldest: %v, %v; want revision %d", r, err, first)
	}
	if _, err := next(1); connect.CodeOf(err) != connect.CodeOutOfRange || !strings.Contains(err.Error(), fmt.Sprint("is ", first)) {
		t.Errorf("after revision 1: %v, want out_of_range that names revision %d", err, first)
	}
}

func TestSubscribeEndsWhenTheAgentStops(t *testing.T) {
	k := newKit(t)
	stream, err := k.Log.Subscribe(t.Context(), connect.NewRequest(&varvev1.SubscribeRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		t.Fatal(stream.Err())
	}
	k.stop()
	for stream.Receive() {
		t.Errorf("another record: %v", stream.Msg())
	}
	codeIs(t, stream.Err(), connect.CodeUnavailable)
}

// A retry in a session is applied only once through the API, and the Go client does this automatically.
func TestSessionsOverTheAPI(t *testing.T) {
	k := newKit(t)
	opened := k.append(t, &eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "curl"}}})[0]
	request := &varvev1.AppendRequest{Session: opened.Revision, SessionSeq: 1, Events: []*eventpb.Event{namespaceSet("a", "x"), namespaceSet("b", "x")}}
	for i, want := range []varvev1.Outcome{varvev1.Outcome_OUTCOME_APPLIED, varvev1.Outcome_OUTCOME_REPEAT} {
		resp, err := k.Log.Append(t.Context(), connect.NewRequest(request))
		if err != nil {
			t.Fatal(err)
		}
		for j, r := range resp.Msg.Results {
			if r.Outcome != want || r.Revision != opened.Revision+uint64(j)+1 {
				t.Errorf("attempt %d, event %d: %v, want %s", i, j, r, want)
			}
		}
	}
	request.SessionSeq = 0
	_, err := k.Log.Append(t.Context(), connect.NewRequest(request))
	codeIs(t, err, connect.CodeInvalidArgument)

	c, err := api.New(k.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range uint64(2) { // the first opens a session
		resp, err := c.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{namespaceSet("c", "x")}}))
		if err != nil || resp.Msg.Head != opened.Revision+4+i {
			t.Errorf("%v, %v; want revision %d", resp, err, opened.Revision+4+i)
		}
	}
}

func TestGroupOverTheAPI(t *testing.T) {
	k := newKit(t)
	k.append(t, namespaceSet("shop", "x"))
	before, _ := k.log.Head()
	taken := namespaceSet("shop", "y")
	taken.ExpectedRevision = proto.Uint64(0)
	results := k.append(t, namespaceSet("other", "x"), taken)
	if results[0].Outcome != varvev1.Outcome_OUTCOME_ABORTED || results[1].Outcome != varvev1.Outcome_OUTCOME_CONFLICT {
		t.Errorf("%v", results)
	}
	if head, _ := k.log.Head(); head != before {
		t.Errorf("head %d, want %d: nothing of the group was to be recorded", head, before)
	}
}

func TestTooLargeHasACodeOfItsOwn(t *testing.T) {
	k := newKit(t)
	large := func(bytes int) *connect.Request[varvev1.AppendRequest] {
		return connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{namespaceSet("a", strings.Repeat("x", bytes))}})
	}
	for _, bytes := range []int{1 << 20, 17 << 20} {
		_, err := k.Log.Append(t.Context(), large(bytes))
		codeIs(t, err, connect.CodeOutOfRange)
		_, err = k.NewAppender(t.Context()).Append(t.Context(), large(bytes).Msg.Events...)
		codeIs(t, err, connect.CodeOutOfRange)
	}
}

// Streams can be read with curl: the request is plain JSON, and each message is a line of JSON.
func TestStreamsAsLinesOfJSON(t *testing.T) {
	k := newKit(t)
	k.append(t, namespaceSet("a", "x"), namespaceSet("b", "x"))
	c := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", k.socket) }}}
	for _, tt := range []struct {
		method, body string
		want         []string // in the first lines
	}{
		{"Read", `{"first":"2"}`, []string{`{"revision":"2",`, `{"revision":"3",`}},
		{"Subscribe", `{"after":"1"}`, []string{`{"revision":"2",`, `{"revision":"3",`}},
		{"Read", `{"filter":{"kinds":["nonsense"]}}`, []string{`{"error":{"code":"invalid_argument",`}},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://varve/varve.v1.LogService/"+tt.method, strings.NewReader(tt.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", "application/json")
		resp, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewScanner(resp.Body)
		for _, want := range tt.want {
			if !lines.Scan() || !strings.HasPrefix(lines.Text(), want) {
				t.Errorf("%s %s: %q, %v; want %s...", tt.method, tt.body, lines.Text(), lines.Err(), want)
			}
		}
		cancel()
		resp.Body.Close()
	}
}
