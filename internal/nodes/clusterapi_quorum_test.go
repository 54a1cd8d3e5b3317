package nodes

import (
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/member"
)

func TestRemovalKeepsTheQuorum(t *testing.T) {
	// The first node is removed. A letter is a voter that runs, is silent, or is unheard so far, or a worker.
	for nodes, refused := range map[string]bool{
		"rr": false, "rrr": false, "srr": false, "urr": false, "wrrs": false, "rrrrs": false,
		"rrs": true, "rru": true, "rrsww": true, "rrrss": true,
	} {
		status := new(varvev1.ClusterStatusResponse)
		for i, letter := range nodes {
			n := &varvev1.ClusterNode{Name: string(rune('a' + i)), Role: member.RoleVoter, Silent: letter == 's'}
			if letter != 'u' {
				n.HeardUnixNs = 1
			}
			if letter == 'w' {
				n.Role = member.RoleWorker
			}
			status.Nodes = append(status.Nodes, n)
		}
		if err := checkQuorumWithout(status, "a"); (err != nil) != refused {
			t.Errorf("%s: %v", nodes, err)
		}
		status.Partial = true
		if checkQuorumWithout(status, "a") == nil {
			t.Errorf("%s: it passes without a leader", nodes)
		}
	}
}
