package verdict_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

func TestNodesWithoutKeysForEachOther(t *testing.T) {
	t.Parallel()
	for _, strict := range []bool{false, true} {
		s := state(t)
		announce := func(node string, key byte) {
			writer(t, s).Node(node, &eventpb.Event{Payload: &eventpb.Event_NodeEncrypted{NodeEncrypted: &eventpb.NodeEncrypted{
				Name: node, Ready: uint64(s.View().Revision()), Scope: &eventpb.EncryptionScope{Strict: strict},
				Keys: []*eventpb.EncryptionKey{{Id: 1, Check: bytes.Repeat([]byte{key}, 8), Nonce: bytes.Repeat([]byte{key}, 16)}},
			}}})
		}
		expect := func(from, to string, drops bool, why string) {
			t.Helper()
			view := s.View()
			a, err := verdict.Reach(view, verdict.Projected(view), ask(t, view, from, to, "8080/tcp").Question)
			if err != nil {
				t.Fatal(err)
			}
			saysWhy := a.Result == verdict.ResultNotEncrypted && strings.Contains(finding.Text(a.Conclusion...), why)
			if a.Allowed() == drops || (drops && !saysWhy) {
				t.Errorf("strict %t, %s to %s at revision %d: %s: %s", strict, from, to, view.Revision(), a.Result, finding.Text(a.Conclusion...))
			}
		}
		announce("n1", 1)
		expect("job", "web", strict, "n2 does not encrypt")
		expect("web", "job", strict, "n2 does not encrypt")
		expect("job", "client", false, "")
		announce("n2", 1)
		announce("n1", 1)
		expect("job", "web", false, "")
		announce("n2", 2)
		expect("job", "web", true, "key 1 differs")
	}
}
