package docs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// The cluster of docs/operations/disaster-recovery.md has three voters and a fourth node that only follows. One voter loses its
// disk and comes back, the disk of another is full for a while, the follower's certificate expires while it is off,
// and policies are deleted by mistake. At the end two voters are lost for good, and the third one continues with the
// follower.
func TestDisasters(t *testing.T) {
	t.Parallel()
	c := newClusterStage(t)
	first := c.start("n1")
	join := func() []string { return c.Invitation(first) }
	wiped := c.start("n4", append(join(), "--voter=false")...)
	wiped.Agent.Kill() // the cluster notices this while the others join
	small := c.AddMachine("n2")
	c.Must(os.Mkdir(small.State(), 0o750), unix.Mount("tmpfs", small.State(), "tmpfs", 0, "size=256m"))
	t.Cleanup(func() { _ = unix.Unmount(small.State(), unix.MNT_DETACH) })
	c.Start(small, join()...)
	survivor := c.start("n3", join()...)
	s := &stage{Test: patient(t), dir: survivor.Dir, binary: c.Binary, node: survivor.NS, env: []string{"VARVE_STATE_DIR=" + survivor.State(), "VARVE_CONFIG=" + filepath.Join(survivor.Dir, "agent.yaml")}}
	is := func(what string, good func(*varvev1.ClusterStatusResponse) bool) {
		s.Eventually(what, func(context.Context) error {
			r, err := survivor.ClusterStatus(t.Context())
			if err == nil && !good(r) {
				err = errors.New(r.String())
			}
			return err
		})
	}
	allWell := func(r *varvev1.ClusterStatusResponse) bool {
		for _, n := range r.Nodes {
			if n.Lag > 0 || n.HeardUnixNs == 0 {
				return false
			}
		}
		return !r.Partial && len(r.Problems) == 0
	}
	filler := filepath.Join(small.State(), "filler")
	got := s.play(read(t, "operations/disaster-recovery.md"), map[string]func(*stage){
		"wiped": func(*stage) {
			is("three vote", func(r *varvev1.ClusterStatusResponse) bool { return r.Voters == 3 })
			s.Must(os.RemoveAll(wiped.State()))
		},
		"back": func(*stage) {
			c.Start(wiped, append(join(), "--voter=false")...)
			is("all nodes are well", func(r *varvev1.ClusterStatusResponse) bool { return r.Voters == 3 && allWell(r) })
		},
		"full": func(*stage) {
			s.Must(fill(filler))
			is("it is told", func(r *varvev1.ClusterStatusResponse) bool {
				// A probe from the time when n4 was down may be reported late, and must be over first.
				return len(r.Problems) == 2 && strings.Contains(fmt.Sprint(r.Problems), "free disk space")
			})
		},
		"free": func(*stage) {
			s.Must(os.Remove(filler))
			is("all is well", allWell)
		},
		"expired": func(*stage) {
			wiped.Agent.Stop()
			s.Must(wiped.ExpireCertificate(survivor), wiped.Restart())
			began := time.Now().UnixNano()
			is("n4 is back", func(r *varvev1.ClusterStatusResponse) bool {
				return allWell(r) && !slices.ContainsFunc(r.Nodes, func(n *varvev1.ClusterNode) bool { return n.HeardUnixNs < began })
			})
			s.write([]string{"# web.yaml", "apiVersion: cilium.io/v2", "kind: CiliumNetworkPolicy", "metadata: {name: web}", "spec: {endpointSelector: {}, ingress: [{fromEntities: [cluster]}]}"})
			s.run("varve policy apply -f web.yaml")
		},
		"deleted": func(*stage) { s.run("varve policy delete web") },
		"lost": func(*stage) {
			first.Agent.Kill()
			small.Agent.Kill()
			is("nobody leads", func(r *varvev1.ClusterStatusResponse) bool {
				return r.Partial && strings.Contains(r.Problems[0], "there is no leader")
			})
		},
		"stop": func(*stage) { survivor.Agent.Stop() },
		"start": func(*stage) {
			s.Must(survivor.Restart())
			is("the follower has come", func(r *varvev1.ClusterStatusResponse) bool {
				return len(r.Nodes) == 2 && allWell(r)
			})
		},
	})
	hold(t, "operations/disaster-recovery.md", strings.ReplaceAll(got, small.State(), "/var/lib/varve"))
}

// fill uses up nearly all space on a file's disk.
func fill(path string) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(path), &disk); err != nil {
		return err
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-8<<20), f.Close())
}
