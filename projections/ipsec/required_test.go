package ipsec

import "testing"

func TestClearTextEndsAfterBothNodesEncrypt(t *testing.T) {
	n := newNetwork(t, 2)
	first, second := n.nodes[0], n.nodes[1]
	wantRequired := func(when string, want bool) {
		t.Helper()
		first.seen = len(n.views)
		n.step(first)
		if got := first.to[second.name].Required; got != want {
			t.Errorf("%s: encryption is required: %t", when, got)
		}
	}
	wantRequired("at the start", false)
	n.now += 2 * clearTextNS
	wantRequired("while the second node has no keys", false)
	n.settle()
	wantRequired("while the second node may not know of the first one's confirmation", false)
	n.now += clearTextNS
	wantRequired("later", true)
	n.rotate(true)
	wantRequired("without keys", true)
	n.restart(first)
	wantRequired("after a restart", true)
}
