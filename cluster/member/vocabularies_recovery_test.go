package member

import (
	"testing"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// A cluster may continue an archive that an older version has written.
func TestLostNodesNeedNotReadTheRecovery(t *testing.T) {
	t.Parallel()
	var rs Vocabularies
	rs.older.Store(&[]olderNode{{node: "old", reads: log.FirstVocabulary()}})
	for lost, admitted := range map[string]bool{"old": true, "other": false} {
		e := &eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: &eventpb.ClusterRecovered{Epoch: 1, Lost: []string{lost}}}}
		if err := rs.Admit(e); (err == nil) != admitted {
			t.Errorf("node %s is lost: %v", lost, err)
		}
	}
}
