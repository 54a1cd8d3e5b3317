//go:build linux

package nodes

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

func openLog(t *testing.T, dir string, id cluster.Identity) *raftlog.Log {
	l, err := raftlog.Open(t.Context(), raftlog.Config{
		Dir: filepath.Join(dir, "log"), Cluster: "c1", Raft: cluster.RaftConfig(id), NoTrailingLogs: true,
	})
	joinMust(t, err)
	return l
}

// stoppedVoter makes the directory of a single node. It has a snapshot of revision 1, and ends at revision 2.
func stoppedVoter(t *testing.T) (string, cluster.Identity) {
	dir := t.TempDir()
	id, err := cluster.LoadOrCreateIdentity(dir, "c1", "n1")
	joinMust(t, err)
	l := openLog(t, dir, id)
	for _, zone := range []string{"a", "b"} {
		_, err := log.AppendOne(t.Context(), l, &eventpb.Event{
			Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "test"}, Origin: &eventpb.Origin{Cluster: "c1", Node: "n1"},
			Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n1", ServerId: id.ServerID, Zone: zone}},
		})
		joinMust(t, err)
		if zone == "a" {
			joinMust(t, l.Snapshot(t.Context()))
		}
	}
	joinMust(t, l.Close(t.Context()))
	joinMust(t, member.NewCluster(dir, id.ServerID, "localhost"))
	joinMust(t, member.WriteVoters(filepath.Join(dir, member.VotersFile), []member.Peer{{ID: id.ServerID, Name: "n1"}}))
	joinMust(t, epoch.File{}.Save(dir))
	joinMust(t, epoch.Owner{}.Save(dir))
	joinMust(t, os.WriteFile(filepath.Join(dir, "tables-0.digests"), nil, 0o600))
	return dir, id
}

func TestTheOnlyVoterSurvivesTheLossOfEachFile(t *testing.T) {
	pristine, id := stoppedVoter(t)
	joinMust(t, fs.WalkDir(os.DirFS(pristine), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || name == member.AuthorityFile { // the node waits for that one
			return err
		}
		info, err := e.Info()
		for how, size := range map[string]int64{"missing": -1, "empty": 0, "cut": info.Size() / 2} {
			t.Run(name+" "+how, func(t *testing.T) {
				t.Parallel()
				c := machine(t, "another-hostname")
				joinMust(t, os.CopyFS(c.StateDir, os.DirFS(pristine)))
				if path := filepath.Join(c.StateDir, name); size < 0 {
					joinMust(t, os.Remove(path))
				} else {
					joinMust(t, os.Truncate(path, size))
				}
				before := listFiles(c.StateDir)
				if s := c.Read(t.Context()); s.Revision != 2 || s.ID != id || listFiles(c.StateDir) != before {
					t.Fatalf("it has written, or reads revision %d of %+v", s.Revision, s.ID)
				}
				if got, err := identity(t, c); got != id || err != nil {
					t.Fatalf("%+v, %v", got, err)
				}
				l := openLog(t, c.StateDir, id)
				if n, _ := l.View().Node("n1"); n.Zone != "b" {
					t.Error("the last event is lost")
				}
				joinMust(t, l.Close(t.Context()))
				if d, rebuilt, err := JoinPlan(t.Context(), c); d.Step != Continue || rebuilt != nil || err != nil {
					t.Errorf("the next start: %+v, %v, %v", d, rebuilt, err)
				}
			})
		}
		return err
	}))
}

func TestLossesAfterWhichANodeWaits(t *testing.T) {
	pristine, id := stoppedVoter(t)
	for _, tc := range []struct {
		lost   string
		others bool
		says   string
	}{
		{"log/raft.db log/wal/progress", true, "other voters: n2"},
		{"log/wal", true, "other voters: n2"},
		{"log/raft.db log/wal log/snapshots", true, "other voters: n2"},
		{"log", true, "no state can be read"},
		{"log", false, "no state can be read"},
		{"log identity.json", false, "no state can be read"},
	} {
		c := machine(t, "n1")
		joinMust(t, os.CopyFS(c.StateDir, os.DirFS(pristine)))
		if tc.others {
			joinMust(t, member.WriteVoters(filepath.Join(c.StateDir, member.VotersFile),
				[]member.Peer{{ID: id.ServerID}, {ID: "id-n2", Name: "n2"}}))
		}
		for name := range strings.FieldsSeq(tc.lost) {
			joinMust(t, os.RemoveAll(filepath.Join(c.StateDir, name)))
		}
		if d, _, err := JoinPlan(t.Context(), c); d.Step.Action() != "wait" || !strings.Contains(d.Reason, tc.says) || err != nil {
			t.Errorf("%+v: %+v, %v", tc, d, err)
		}
		if AllowCreate(t.Context(), c) == nil {
			t.Errorf("%+v: the machine may create a cluster", tc)
		}
	}
}

// The mount point is empty while somebody repairs the disk.
func TestANodeWhoseDiskIsUnmountedCreatesNoCluster(t *testing.T) {
	c := machine(t, "n1")
	c.NeedsSpace = true
	if id, err := identity(t, c); err == nil || !strings.Contains(err.Error(), "mount their disk") {
		t.Errorf("%+v, %v", id, err)
	}
}
