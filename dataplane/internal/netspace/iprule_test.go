package netspace

import (
	"context"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// wg-quick adds two rules without a priority. A check may come between them.
func TestRulesMoveBeforeBothRulesOfAVPN(t *testing.T) {
	ns, err := testns.New("iprule")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ns.Close() })
	table := IPRuleTable{Family: netlink.FAMILY_V4}
	if err := ns.Do(func() (err error) { table.Handle, err = netlink.NewHandle(); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(table.Handle.Close)
	ip := func(args string) string {
		out, err := ns.Output(t.Context(), "ip", strings.Fields(args)...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	ensure := func() {
		_, blocked, err := table.Ensure(t.Context(),
			IPRule{Step: Last, Mark: 0x600, Mask: 0xf00}, IPRule{Step: Lookup, Mark: 0x600, Mask: 0xf00, Table: 2006}, IPRule{
				Step: Skip, Mark: 0x600, Mask: 0xf00, From: "lo",
			})
		if err != nil || blocked != nil {
			t.Fatalf("%v, %v; the rules are\n%s", err, blocked, ip("rule"))
		}
	}
	added := false
	addSecond := func() {
		if !added {
			added = true
			ip("rule add table main suppress_prefixlength 0")
		}
	}
	usual := pause
	t.Cleanup(func() { pause = usual })
	pause = func(context.Context) { addSecond() }

	ensure()
	ip("rule add not fwmark 51820 table 51820")
	ensure()
	addSecond()
	ensure()
	rules := ip("rule")
	if strings.Index(rules, "lookup 2006") > strings.Index(rules, "suppress_prefixlength") || strings.Count(rules, "lookup 2006") != 1 {
		t.Errorf("the rules are\n%s", rules)
	}
}
