package cli

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/projections"
)

// realServer is the server of an agent with a real log, but without a kernel.
type realServer struct {
	t      *testing.T
	log    *raftlog.Log
	socket string
}

// noKernel is a projector that computes its tables when they are needed.
type noKernel struct{ *raftlog.Log }

func (p noKernel) Current() *projections.Tables {
	tables, _ := projections.Build(p.View(), testlog.Node) // the server reports nil
	return tables
}
func (p noKernel) InForce() (fsm.View, *projections.Tables) { return p.View(), p.Current() }
func (noKernel) Err() error                                 { return nil }
func (p noKernel) Hold(_ context.Context, fn func(fsm.View, *projections.Tables) error) error {
	return fn(p.InForce())
}

type readyEndpoints struct{ server.Endpoints }

func (readyEndpoints) State(fsm.EndpointRef) string { return "ready" }

type noMaps struct{ server.Kernel }

func (noMaps) Capacities() map[string]int                    { return nil }
func (noMaps) MapUses() []datapath.MapUse                    { return nil }
func (noMaps) Counters() ([]datapath.Counter, uint64, error) { return nil, 0, errors.ErrUnsupported }

// startRealServer has the endpoints web and db in each of the namespaces shop and bank.
func startRealServer(t *testing.T) *realServer {
	t.Helper()
	dir, err := os.MkdirTemp("", "varve") //nolint:usetesting // the path of t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &realServer{t: t, socket: filepath.Join(dir, "s")}
	s.log, _ = testlog.Open(t)
	listener, err := serving.Bind(s.socket, "", "")
	if err != nil {
		t.Fatal(err)
	}
	api := server.New(server.Config{
		Listener: listener, Cluster: testlog.Cluster, Node: testlog.Node, Log: s.log,
		Projector: noKernel{s.log}, Logger: slog.New(slog.DiscardHandler),
		Endpoints: readyEndpoints{}, Kernel: noMaps{},
		Past: past.New(past.Config{Log: s.log, Cluster: testlog.Cluster, Checkpoints: s.log.History()}),
	})
	served := make(chan error, 1)
	go func() { served <- api.Serve(t.Context()) }()
	t.Cleanup(func() { <-served })
	s.append(eventpb.Role_ROLE_ADMIN, &eventpb.Event{
		Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()}},
	})
	for i, name := range realEndpoints {
		namespace, app, _ := strings.Cut(name, "/")
		s.append(eventpb.Role_ROLE_NODE, testevent.Endpoint(testlog.Node, app, byte(10+i), func(e *eventpb.EndpointCreated) {
			e.Ref.Namespace = namespace
		}))
	}
	return s
}

var realEndpoints = []string{"shop/web", "shop/db", "bank/web", "bank/db"}

func (s *realServer) append(role eventpb.Role, e *eventpb.Event) {
	s.t.Helper()
	e.Actor = &eventpb.Actor{Role: role, Name: "test"}
	e.Origin = &eventpb.Origin{Cluster: testlog.Cluster, Node: testlog.Node}
	e.Stream, _ = log.StreamOf(e) // Append refuses an empty one
	results, err := s.log.Append(s.t.Context(), e)
	if err != nil || results[0].Outcome != log.OutcomeApplied {
		s.t.Fatal(results, err)
	}
}

func (s *realServer) run(stdin string, args ...string) result {
	s.t.Helper()
	return varve(s.t, &fakeAgent{socket: s.socket}, stdin, args...)
}

// want runs a command, and checks its exit code and that its output has some texts.
func (s *realServer) want(code int, command string, texts ...string) result {
	s.t.Helper()
	got := s.run("", strings.Fields(command)...)
	if got.code != code {
		s.t.Fatalf("%s: exit code %d, want %d:\n%s%s", command, got.code, code, got.stdout, got.stderr)
	}
	for _, text := range texts {
		if !strings.Contains(got.stdout+got.stderr, text) {
			s.t.Errorf("%s: want %q in:\n%s%s", command, text, got.stdout, got.stderr)
		}
	}
	return got
}

// streams returns the names of all objects.
func (s *realServer) streams() (all []string) {
	for o := range s.log.View().Objects() {
		all = append(all, o.Stream)
	}
	return all
}

func folderWith(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	writeFiles(t, dir, files)
	return dir
}

func gitIn(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "git",
		append([]string{"-C", dir, "-c", "user.name=test", "-c", "user.email=test@example.com"}, args...)...)
	cmd.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL="+os.DevNull)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("git %s: %v: %s", args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func commitAll(t *testing.T, dir string) (id string) {
	t.Helper()
	gitIn(t, dir, "init", "-q")
	gitIn(t, dir, "add", "-A")
	gitIn(t, dir, "commit", "-qm", "change")
	return gitIn(t, dir, "rev-parse", "HEAD")
}
