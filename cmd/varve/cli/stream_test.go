package cli

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	v1c "github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/log"
)

// TestMonitorUntilInterrupted checks that Ctrl-C ends a stream without an error.
func TestMonitorUntilInterrupted(t *testing.T) {
	f := startFakeAgent(t)
	f.answer(v1c.DatapathServiceMonitorProcedure, answer{messages: datapathEvents(), hang: true})
	until := "lost"
	got := varveUntil(t.Context(), t, f, "", &until, "monitor", "--type", "drop", "--endpoint", "web,shop/cart")
	golden(t, "monitor", got)
	want := &varvev1.MonitorRequest{Types: []string{"drop"}, Endpoints: []string{"default/web", "shop/cart"}}
	if diff := cmp.Diff(want, last[*varvev1.MonitorRequest](t, f), protocmp.Transform()); diff != "" {
		t.Errorf("request (-want +got):\n%s", diff)
	}
}

func TestMonitorJSONIsOneLineAnEvent(t *testing.T) {
	f := startFakeAgent(t)
	f.answer(v1c.DatapathServiceMonitorProcedure, answer{messages: datapathEvents(), hang: true})
	until := `"type":"lost"`
	got := varveUntil(t.Context(), t, f, "", &until, "monitor", "-o", "json")
	lines := strings.Split(strings.TrimSuffix(got.stdout, "\n"), "\n")
	if len(lines) != len(datapathEvents()) {
		t.Fatalf("%d lines for %d events", len(lines), len(datapathEvents()))
	}
	for _, line := range lines {
		if !json.Valid([]byte(line)) {
			t.Errorf("not JSON: %s", line)
		}
	}
}

// TestStreamEndedByAgent checks that it is an error if the agent ends the stream.
func TestStreamEndedByAgent(t *testing.T) {
	f := startFakeAgent(t)
	f.on(v1c.DatapathServiceMonitorProcedure, datapathEvents()...)
	got := varve(t, f, "", "monitor")
	if got.code != exit.Failure || !strings.Contains(got.stderr, "the agent ended the stream") {
		t.Errorf("got %+v, want exit code %d and the reason", got, exit.Failure)
	}
}

// TestTail checks that `log tail -f` first shows the newest records and then the new ones, without a missing
// or repeated record between them.
func TestTail(t *testing.T) {
	for _, tt := range []struct {
		name      string
		args      []string
		shown     []string
		read      *varvev1.ReadRequest
		subscribe *varvev1.SubscribeRequest
	}{
		{
			name: "all", args: []string{"-n", "5"}, shown: []string{"16", "17"},
			read: &varvev1.ReadRequest{Last: 42, Tail: 5, Filter: &varvev1.Filter{}},
		},
		{
			name: "more than there are", args: []string{"-n", "100"}, shown: []string{"16", "17"},
			read: &varvev1.ReadRequest{Last: 42, Tail: 100, Filter: &varvev1.Filter{}},
		},
		{
			name: "filtered", args: []string{"-n", "2", "--kind", "policy-set"}, shown: []string{"16", "17"},
			read: &varvev1.ReadRequest{Last: 42, Tail: 2, Filter: &varvev1.Filter{Kinds: []string{"policy-set"}}},
		},
		{
			name: "follow", args: []string{"-f", "-n", "2", "--stream", "policy/"}, shown: []string{"16", "17", "43"},
			read:      &varvev1.ReadRequest{Last: 42, Tail: 2, Filter: &varvev1.Filter{StreamPrefixes: []string{"policy/"}}},
			subscribe: &varvev1.SubscribeRequest{After: 42, AfterChain: bytes.Repeat([]byte{1}, 32), Marks: true, Filter: &varvev1.Filter{StreamPrefixes: []string{"policy/"}}},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := everything(t)
			next := proto.Clone(records()[0]).(*varvev1.Record)
			event, err := log.Marshal(next.Event)
			must(t, err)
			leaf := log.Leaf(event)
			chain := log.Next(log.Hash(bytes.Repeat([]byte{1}, 32)), leaf)
			next.Revision, next.Leaf, next.Chain = 43, leaf[:], chain[:]
			f.answer(v1c.LogServiceSubscribeProcedure, answer{messages: []proto.Message{next}, hang: true})
			until := "\n43 "
			got := varveUntil(t.Context(), t, f, "", &until, append([]string{"log", "tail"}, tt.args...)...)
			if got.code != exit.Yes {
				t.Fatalf("got %+v", got)
			}
			var shown []string
			for _, line := range strings.Split(strings.TrimSpace(got.stdout), "\n")[1:] {
				shown = append(shown, strings.Fields(line)[0])
			}
			if diff := cmp.Diff(tt.shown, shown); diff != "" {
				t.Errorf("revisions (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(tt.read, last[*varvev1.ReadRequest](t, f), protocmp.Transform()); diff != "" {
				t.Errorf("read (-want +got):\n%s", diff)
			}
			if tt.subscribe != nil {
				if diff := cmp.Diff(tt.subscribe, last[*varvev1.SubscribeRequest](t, f), protocmp.Transform()); diff != "" {
					t.Errorf("subscribe (-want +got):\n%s", diff)
				}
			}
		})
	}
}

// An export with a filter lacks the other records, so even a tail without a filter must count what is there.
func TestTailOfALogWithoutAnAgent(t *testing.T) {
	dir, file := grownLog(t).path, filepath.Join(t.TempDir(), "some.varve")
	const stream = "namespace/ns2"
	succeed(t, "log", "export", "--log", dir, "--stream", stream, "-f", file)
	want := varve(t, nil, "", "log", "read", "--log", file)
	for _, args := range [][]string{{"--log", dir, "--stream", stream}, {"--log", file}} {
		if got := varve(t, nil, "", append([]string{"log", "tail", "-n", "1"}, args...)...); got != want || got.stdout == "" {
			t.Errorf("%v: got %+v, want %+v", args, got, want)
		}
	}
}

func TestTailOfAnEmptyLog(t *testing.T) {
	f := startFakeAgent(t)
	f.on(v1c.AgentServiceStatusProcedure, &varvev1.StatusResponse{})
	if got := varve(t, f, "", "log", "tail"); got.code != exit.Yes || got.stdout != "" {
		t.Errorf("got %+v, want nothing", got)
	}
}

func TestReadSaysThatNoStreamMatches(t *testing.T) {
	got := varve(t, nil, "", "log", "read", "--stream", "namespace/*", "--log", grownLog(t).path)
	if got.code != exit.Usage || got.stdout != "" || !strings.Contains(got.stderr, "without wildcards") {
		t.Errorf("got %+v", got)
	}
}
