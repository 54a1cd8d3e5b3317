package docs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/x/netns"
)

var goClientSteps = map[string]func(*stage){"agent": func(s *stage) {
	_, err := s.node.Output(s.Context(), "ip", "address", "add", "192.0.2.1/32", "dev", "lo")
	s.Must(err)
	s.start()
	s.add("web", "10.244.0.5", map[string]string{"app": "web"})
	s.add("db", database.Addr().String(), map[string]string{"app": "db"})
}}

func TestGoPrograms(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	hold(t, "log/go-client.md", s.play(read(t, "log/go-client.md"), goClientSteps))

	// The follower goes on after the agent was killed, and prints no record twice.
	follower, err := netns.Start(s.node, s.compile("./examples/go/follow"), "192.0.2.1", filepath.Join(s.dir, "follower.pem"))
	s.Must(err)
	defer follower.Kill()
	printed := func(text string) {
		s.Eventually("the follower prints "+text, func(context.Context) error {
			if strings.Count(follower.Log(), text) != 1 {
				return fmt.Errorf("it prints %s", follower.Log())
			}
			return nil
		})
	}
	printed("snapshot-restored")
	s.Must(s.agent.Process.Signal(os.Kill))
	_ = s.agent.Wait() // it reports the signal
	s.start()
	s.succeeds("varve endpoint delete shop/web")
	printed("endpoint-deleted")
	printed("snapshot-restored")
}
