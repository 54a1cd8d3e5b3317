package xtables

import (
	"bytes"
	"slices"
	"testing"
)

// The rules of a table are exactly its bytes, the chain lies between the kernel's offsets, and no rule reads outside itself.
func FuzzTable(f *testing.F) {
	for _, family := range []Family{IPv4, IPv6} {
		drop := family.accept(nil, "policy").data
		copy(drop[len(drop)-8:], []byte{0xff, 0xff, 0xff, 0xff})
		rules := slices.Concat(family.Accept("lxc", true, "varve").data, family.AcceptMark(0x200, 0xf00, "proxy").data)
		f.Add(slices.Concat(rules, drop), family == IPv6, uint32(0), uint32(len(rules)))
		f.Add(drop, family == IPv6, uint32(0), uint32(0))
		f.Add(drop, family == IPv6, uint32(1), uint32(0))
		f.Add(drop[:1], family == IPv6, uint32(0), uint32(0))
	}
	f.Fuzz(func(t *testing.T, data []byte, v6 bool, first, policy uint32) {
		tab := table{family: IPv4, hook: Forward}
		if v6 {
			tab.family = IPv6
		}
		tab.info.First[Forward], tab.info.Policy[Forward] = first, policy
		if tab.parse(slices.Clip(data)) != nil {
			return
		}
		if from, to := tab.rules[tab.start].offset, tab.rules[tab.end-1].offset; from != first || to != policy {
			t.Errorf("the chain goes from %d to %d, want %d to %d", from, to, first, policy)
		}
		tab.info.Hooks = 1 << Forward
		listed := 0
		for _, chain := range tab.chains(func(string) bool { return true }) {
			listed += len(chain.Rules)
		}
		if listed >= len(tab.rules) {
			t.Errorf("the chains have %d of %d rules, although the last one is no part of any", listed, len(tab.rules))
		}
		var joined []byte
		for _, r := range tab.rules {
			joined = append(joined, r.data...)
			r.data = slices.Clip(r.data)
			if verdict, ok := r.verdict(); r.DropsAll() && ok && verdict != verdictDrop {
				t.Errorf("a rule with the verdict %d drops all", verdict)
			}
			if ours := tab.family.Accept("lxc", false, r.Comment()); len(r.Comment()) < 256 && ours.Comment() != r.Comment() {
				t.Errorf("the comment %q becomes %q", r.Comment(), ours.Comment())
			}
		}
		if !bytes.Equal(joined, data) {
			t.Errorf("the rules are %x", joined)
		}
	})
}
