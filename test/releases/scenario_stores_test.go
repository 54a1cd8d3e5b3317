package releases

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

const backupDir = "./backup"

// writers are a voter that runs on the stored data of a release, and a worker that has joined it.
type writers struct {
	*resolver
	worker                  *testcluster.Machine
	voterFlags, workerFlags []string
	browser                 *testcluster.Container
	api                     netip.AddrPort
}

// openOneVoter returns a cluster with the data of a scenario of a release that has stored only one machine.
func openOneVoter(t *testing.T, release string) *mixedCluster {
	for _, name := range slices.Sorted(maps.Keys(scenarios(release))) {
		w := newMixedCluster(t)
		r := w.open(archivePath(release, name))
		if len(r.Machines) == 1 {
			w.Must(os.MkdirAll(filepath.Join(w.Dir, archiveDir), 0o700))
			return w
		}
	}
	t.Fatalf("release %s needs a scenario that stores only one machine", release)
	return nil
}

// startWriters starts both agents in a cluster of openOneVoter.
func startWriters(w *mixedCluster, binary string) *writers {
	s := &writers{resolver: &resolver{mixedCluster: w, node: w.AddMachine("n1")}}
	s.server = w.outside(s.node)
	s.worker = w.AddMachine("worker")
	s.voterFlags = slices.Concat(smallFiles, w.archiveFlags(&recording{Archive: true}), []string{keepFlows, "--bpf-lb-sock=false"})
	s.workerFlags = slices.Concat(s.voterFlags, []string{"--voter=false", "--dns-proxy=off"})
	w.start(s.node, binary, s.voterFlags...)
	w.deleteEndpoints(s.node)
	join := strings.Fields(w.VarveLine(s.node, "token create"))[2:]
	w.start(s.worker, binary, slices.Concat(s.workerFlags, join)...)
	s.client = w.run(s.node, "client")
	s.browser = w.run(s.node, "browser")
	s.api = w.serveHTTP(w.run(s.node, "api"))
	return s
}

// write makes the agents write to every store. The DNS name and the HTTP path have the name of the round.
// It returns the revision of the saved snapshot.
func (s *writers) write(round string) uint64 {
	s.proxyAnswers(s.node)
	s.apply(s.node, "policy", namesPolicy+"---\n"+requestsPolicy("/"+round))
	s.resolve(round + ".good.test")
	s.in(s.browser.NS, fmt.Sprintf("curl -sf --noproxy * http://%s/%s", s.api, round))
	s.blocked(s.client, s.api)
	s.awaitFile("n1/state/dns/log/*", round)
	s.awaitFile("n1/state/dns/requests/*", round)
	s.logged(round + ".good.test")
	s.takeSnapshots()
	s.observed(s.node, round+".good.test")
	s.observed(s.node, "/"+round)
	s.VarveLine(s.node, "log head")
	saved := s.saveSnapshot(s.node)
	s.Must(os.RemoveAll(filepath.Join(s.Dir, exportFile)))
	s.VarveLine(s.node, "log export -f "+filepath.Join(s.Dir, exportFile))
	s.VarveLine(s.node, "log backup --with-keys "+filepath.Join(s.Dir, backupDir))
	s.archived(s.node, fmt.Sprint("audit at ", saved))
	return saved
}

// takeSnapshots appends events until the voter has compressed its history, and has written a snapshot and checkpoints.
func (s *writers) takeSnapshots() {
	before := map[string][]string{}
	for _, pattern := range []string{"n1/state/log/snapshots/*[0-9]", "n1/state/log/history/*.checkpoint", "archive/*/*/*.checkpoint"} {
		before[pattern] = s.glob(pattern)
	}
	segments := s.glob("n1/state/log/history/*.history")
	s.notes(s.node)
	s.awaitFile("n1/state/log/history/"+filepath.Base(slices.Max(segments)), "vblk")
	for pattern, old := range before {
		s.Eventually("a new file "+pattern, func(context.Context) error {
			if slices.Equal(s.glob(pattern), old) {
				return fmt.Errorf("there are only %q", old)
			}
			return nil
		})
	}
}

// end ends the agents. Each journal keeps an entry that the log does not have: a DNS name and an endpoint.
func (s *writers) end(name string, end func(*testbin.Process)) {
	end(s.node.Agent)
	s.resolve(name + ".good.test")
	s.awaitFile("n1/state/dns/journal/*", name)
	ns := s.NewNS(name)
	// The labels are those of another endpoint, since a new identity needs the leader.
	s.VarveLine(s.worker, "endpoint add shop/"+name+" --labels app=browser --port http=80/tcp --netns "+ns.Path())
	end(s.worker.Agent)
}

func (w *mixedCluster) glob(pattern string) []string {
	found, err := filepath.Glob(filepath.Join(w.Dir, pattern))
	w.Must(err)
	return found
}

// awaitFile waits until one of the files that match a pattern has a text.
func (w *mixedCluster) awaitFile(pattern, text string) {
	w.Helper()
	w.Eventually(text+" in "+pattern, func(context.Context) error {
		for _, path := range w.glob(pattern) {
			content, _ := os.ReadFile(path) // the file may have been replaced
			if strings.Contains(string(content), text) {
				return nil
			}
		}
		return os.ErrNotExist
	})
}
