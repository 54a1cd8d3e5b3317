package member

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/cluster"
)

func TestLeaderTimeout(t *testing.T) {
	const ms = time.Millisecond
	for given, want := range map[time.Duration]time.Duration{0: 450 * ms, 100 * ms: 100 * ms, 2000 * ms: 2000 * ms} {
		c := Timers{LeaderTimeout: given}.RaftConfig(cluster.Identity{ServerID: "n1"})
		followsTimeout := c.HeartbeatTimeout == want && c.ElectionTimeout == want && c.LeaderLeaseTimeout == want-50*ms
		if err := raft.ValidateConfig(c); err != nil || !followsTimeout {
			t.Errorf("%s: heartbeat %s, election %s, lease %s: %v", given, c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout, err)
		}
	}
}
