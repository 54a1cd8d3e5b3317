package docs

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

var database = netip.MustParseAddrPort("10.244.0.6:5432")

// incident has the actions between the commands in docs/log/audit.md.
var incident = map[string]func(*stage){
	"pods": func(s *stage) {
		s.start()
		s.add("web", "10.244.0.5", map[string]string{"app": "web"})
		s.add("db", database.Addr().String(), map[string]string{"app": "db"}, &varvev1.NamedPort{Name: "postgres", Protocol: "TCP", Port: uint32(database.Port())})
		echo, err := s.pods["db"].EchoTCP(database)
		s.Must(err)
		s.Cleanup(func() { _ = echo.Close() })
	},
	"traffic": func(s *stage) {
		for range 3 {
			s.Eventually("web reaches db", func(context.Context) error { return s.pods["web"].ExchangeTCP(database, limit) })
		}
		s.divided = s.seen("FORWARDED", 3) > 1
	},
	"relabel": func(s *stage) {
		_, err := s.client.Endpoints.SetLabels(s.Context(), connect.NewRequest(&varvev1.SetEndpointLabelsRequest{Namespace: "shop", Name: "web", Set: map[string]string{"app": "web-v2"}}))
		s.Must(err)
		if err := s.pods["web"].ExchangeTCP(database, 300*time.Millisecond); err == nil {
			s.Fatal("web still reaches db")
		}
		s.seen("DROPPED", 1)
	},
	"replace": func(s *stage) {
		if _, err := s.client.Endpoints.Delete(s.Context(), connect.NewRequest(&varvev1.DeleteEndpointRequest{Namespace: "shop", Name: "web"})); err != nil {
			s.Fatal(err)
		}
		s.add("worker", "10.244.0.5", map[string]string{"app": "worker"})
	},
	"crash": func(s *stage) {
		s.written()
		_ = s.agent.Process.Kill()
		_ = s.agent.Wait()
		// Do this now, since the next agent adds to the record.
		s.Must(os.CopyFS(filepath.Join(s.dir, "flows"), os.DirFS(filepath.Join(s.dir, "state", "flows"))))
		s.start()
		// A replay suggests --since only if a whole second begins between the gap and the command.
		next := time.Now().Truncate(time.Second).Add(time.Second)
		testwait.True(s, "the next second", func() bool { return time.Now().After(next) })
	},
}

// seen waits until the flow record has counted this many flows with a verdict. It returns in how many blocks
// of the record they are.
func (s *stage) seen(verdict string, times uint64) (parts int) {
	s.Helper()
	s.Eventually("flows "+verdict, func(context.Context) error {
		stream, err := s.client.Flows.Observe(s.Context(), connect.NewRequest(&varvev1.ObserveRequest{Filter: &varvev1.FlowFilter{Verdicts: []string{verdict}}}))
		if err != nil {
			return err
		}
		defer stream.Close()
		var n uint64
		parts = 0
		for stream.Receive() {
			if f := stream.Msg().GetFlow(); f != nil {
				n += f.GetCount()
				parts++
			}
		}
		if n < times {
			return fmt.Errorf("seen %d times, want %d", n, times)
		}
		return stream.Err()
	})
	return parts
}

// written waits until the flow record is on disk, since a killed agent loses the last seconds.
func (s *stage) written() {
	s.Helper()
	size := func() (uint64, error) {
		st, err := s.client.Agent.Status(s.Context(), connect.NewRequest(&varvev1.StatusRequest{}))
		if err != nil {
			return 0, err
		}
		return st.Msg.GetFlows().GetBytes(), nil
	}
	before, err := size()
	s.Must(err)
	s.Eventually("a block of flows is written", func(context.Context) error {
		now, err := size()
		if err == nil && now <= before {
			err = fmt.Errorf("%d bytes, as before", now)
		}
		return err
	})
}

func TestTheIncidentOfTheDocument(t *testing.T) {
	t.Parallel()
	doc := read(t, "log/audit.md")
	for range 10 {
		s := newStage(t)
		got := s.play(doc, incident)
		if !s.divided {
			hold(t, "log/audit.md", got)
			return
		}
		// The agent writes a block every few seconds. The document shows flows that are all in one block.
		t.Log("the agent wrote a block amid the traffic: once more")
	}
	t.Fatal("the traffic never fell into one block")
}
