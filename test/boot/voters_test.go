package boot

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testdamage"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

var damageRounds = flag.Int("damage-rounds", 1, "how often TestDamagedVoters damages each file")

// trio is a cluster of three voters, with the namespaces that it has acknowledged.
type trio struct {
	*site
	r            *rand.Rand
	machines     []*testcluster.Machine
	acknowledged []string
}

func newTrio(t *testing.T, binary string, r *rand.Rand) *trio {
	s := &site{role: oneOfThree, binary: binary, dir: t.TempDir()}
	t.Cleanup(func() { s.close(t) })
	s.open(t)
	return &trio{site: s, r: r, machines: slices.Clone(s.nodes)}
}

// Each file is damaged on two voters, which are killed while the third lags, or has all events.
func TestDamagedVoters(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	r := rand.New(rand.NewPCG(testseed.Get(t), 0))
	c := newTrio(t, binary, r)
	for _, kind := range slices.Sorted(maps.Keys(pathsByKind(t, c.node.State()))) {
		for range *damageRounds {
			if !t.Run(file{kind: kind}.String(), func(t *testing.T) { c.round(t, kind) }) {
				c.close(t)
				c = newTrio(t, binary, r)
			}
		}
	}
}

func (c *trio) round(t *testing.T, kind string) {
	t.Cleanup(func() {
		for _, m := range c.machines {
			if t.Failed() {
				t.Logf("the agent of %s:\n%s", m.Name, m.Agent.Log())
			}
		}
	})
	c.r.Shuffle(3, func(i, j int) { c.machines[i], c.machines[j] = c.machines[j], c.machines[i] })
	intact, damaged := c.machines[0], c.machines[1:]
	if c.r.IntN(2) == 0 {
		t.Log(intact.Name, "lags")
		intact.Agent.Kill()
	}
	c.acknowledge(t, damaged[0])
	for _, m := range c.machines {
		m.Agent.Kill()
	}
	if kind == member.AuthorityFile { // only a leader hands out the key
		damaged = damaged[1:]
	}
	for _, m := range damaged {
		if paths := pathsByKind(t, m.State())[kind]; len(paths) > 0 {
			how, err := testdamage.File(c.r, paths[len(paths)-1])
			must(t, err)
			t.Log(m.Name, how)
		}
	}
	for _, m := range c.machines {
		must(t, m.Start())
	}
	c.acknowledge(t, intact)
	for _, m := range c.machines {
		c.wantAcknowledged(t, m)
	}
	c.await(t, "the votes", c.checkVotes)
}

// Two voters lose their last event in both copies. Their kernels remember it, but they must vote for the third.
func TestTwoVotersLoseAnEventTwice(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	c := newTrio(t, binary, nil)
	c.acknowledge(t, c.machines[0])
	for _, m := range c.machines {
		c.wantAcknowledged(t, m)
		c.poll(t, m, func(ctx context.Context) error {
			_, err := m.Varve(ctx, "status", "--verify") // the kernel has the revision
			return err
		})
	}
	for _, m := range c.machines {
		m.Agent.Kill()
	}
	for _, m := range c.machines[1:] {
		for _, pattern := range []string{"log/wal/*.wal", "log/history/*.history"} {
			cutBefore(t, filepath.Join(m.State(), pattern), c.acknowledged[0])
		}
	}
	for _, m := range c.machines {
		must(t, m.Start())
	}
	c.acknowledge(t, c.machines[0])
	for _, m := range c.machines {
		c.wantAcknowledged(t, m)
	}
}

// cutBefore ends a row of segments where a text stands.
func cutBefore(t *testing.T, pattern, text string) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	must(t, err)
	for _, path := range slices.Backward(paths) {
		content, err := os.ReadFile(path)
		must(t, err)
		if at := strings.Index(string(content), text); at >= 0 {
			must(t, os.Truncate(path, int64(at)))
			return
		}
		must(t, os.Remove(path))
	}
	t.Fatalf("%s has no %s", pattern, text)
}

func (c *trio) poll(t *testing.T, m *testcluster.Machine, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), *patience)
	defer cancel()
	if err := testwait.Poll(ctx, try); err != nil {
		t.Fatalf("%s: %v", m.Name, err)
	}
}

func (c *trio) acknowledge(t *testing.T, m *testcluster.Machine) {
	name := fmt.Sprintf("ns-%d-x", len(c.acknowledged))
	c.poll(t, m, func(ctx context.Context) error {
		_, err := m.Change(ctx, "namespace", "apply", name)
		return err
	})
	c.acknowledged = append(c.acknowledged, name)
}

func (c *trio) wantAcknowledged(t *testing.T, m *testcluster.Machine) {
	c.poll(t, m, func(ctx context.Context) error {
		if _, err := os.Stat(filepath.Join(m.State(), member.WorkerFile)); err == nil {
			return errors.New("it only follows the log")
		}
		list, err := m.Varve(ctx, "namespace", "list")
		for _, name := range c.acknowledged {
			if err == nil && !strings.Contains(list, name) {
				return fmt.Errorf("it lacks the namespace %s", name)
			}
		}
		return err
	})
}

// `log verify` accepts the directory of each stopped voter, and finds a flipped bit in each of its keys and in its Raft log.
func TestVerifyOfVoters(t *testing.T) {
	binary, err := testbin.Build(t.TempDir())
	must(t, err)
	c := newTrio(t, binary, nil)
	for range 3 {
		c.acknowledge(t, c.founder)
		c.wantAcknowledged(t, c.machines[1])
	}
	verify := func(m *testcluster.Machine, dir string) (string, error) {
		out, err := m.NS.Command(t.Context(), binary, "log", "verify", "--log", dir).CombinedOutput()
		return string(out), err
	}
	backup := filepath.Join(t.TempDir(), "backup")
	_, err = c.founder.Change(t.Context(), "log", "backup", "--with-keys", backup)
	must(t, err)
	c.machines[0].Agent.Stop()
	c.machines[1].Agent.Kill()
	c.machines[2].Agent.Kill()
	for _, dir := range []string{backup, c.machines[0].State(), c.machines[1].State(), c.machines[2].State()} {
		if out, err := verify(c.founder, dir); err != nil {
			t.Fatalf("%s: %v\n%s", dir, err, out)
		}
		for kind, paths := range pathsByKind(t, dir) {
			mark, ok := flipBefore[filepath.Base(kind)]
			if !ok {
				continue
			}
			path := paths[len(paths)-1]
			content, err := os.ReadFile(path)
			must(t, err)
			at := strings.LastIndex(string(content), mark)
			if at < 0 { // the Raft log of a backup has no event
				continue
			}
			flipped := slices.Clone(content)
			flipped[at-8] ^= 1
			must(t, os.WriteFile(path, flipped, 0o600))
			if out, err := verify(c.founder, dir); err == nil || !strings.Contains(out, path) {
				t.Errorf("%s: %v\n%s", path, err, out)
			}
			must(t, os.WriteFile(path, content, 0o600))
		}
	}
	killed := c.machines[1].State()
	cutBefore(t, filepath.Join(killed, "log/history/*.history"), c.acknowledged[0])
	if out, err := verify(c.founder, killed); err == nil || !strings.Contains(out, "the history ends too early") {
		t.Errorf("a history that is cut short: %v\n%s", err, out)
	}
}

// flipBefore has, for some files, a text that follows bytes which only a checksum, a signature or the log protects.
var flipBefore = map[string]string{
	"authority.pem": "\n-----END CERTIFICATE", "node.pem": "\n-----END CERTIFICATE", "signing.key": "\n-----END", "N.wal": "ns-0-x",
}
