package netspace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/x/netdump"
)

// This file keeps varve's routing policy rules (ip-rule(8)) in force beside those of other programs
// (ADR 67). The rules have three priorities in a row, 9 to 11 unless another program's rule is in the way.

// IPRuleStep is the place of a rule among varve's rules.
type IPRuleStep int

// The steps, in the order in which the kernel tries them.
const (
	Skip   IPRuleStep = iota // jumps over Lookup
	Lookup                   // sends packets to a table
	Last                     // where Skip goes on; a rule without a table does nothing
	steps
)

const (
	usualPriority = 9
	// lowestPriority leaves room for two rules of another program. Without it they would both get priority 0,
	// and so the wrong order.
	lowestPriority = 3
)

// pause gives another program time to add the rest of its rules. Each of them would come before the rules that
// have just moved, until there is no room left.
var pause = func(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(300 * time.Millisecond):
	}
}

// IPRule is a rule without its priority. A rule of the kernel with the same selectors and table counts as this one.
type IPRule struct {
	Step       IPRuleStep
	Mark, Mask uint32 // Mask 0: all packets
	From       string // name of the incoming interface; empty: all
	Table      int    // 0: none
}

// String returns the rule in the words of ip(8).
func (r IPRule) String() string {
	switch {
	case r.Step == Skip:
		return fmt.Sprintf("fwmark %#x iif %s goto", r.Mark, r.From)
	case r.Table == 0:
		return fmt.Sprintf("fwmark %#x nop", r.Mark)
	}
	return fmt.Sprintf("fwmark %#x lookup %d", r.Mark, r.Table)
}

// at returns the rule for the kernel, if the first step has this priority.
func (r IPRule) at(family, first int) *netlink.Rule {
	out := netlink.NewRule()
	out.Family, out.Priority, out.IifName, out.Table = family, first+int(r.Step), r.From, r.Table
	out.Protocol = unix.RTPROT_KERNEL // systemd-networkd deletes all other rules that it has not made
	if r.Mask != 0 {
		out.Mark, out.Mask = r.Mark, &r.Mask
	}
	if r.Step == Skip {
		out.Goto = first + int(Last)
	} else if r.Table == 0 {
		out.Type = nl.FR_ACT_NOP
	}
	return out
}

func (r IPRule) is(have netlink.Rule) bool {
	var mask uint32
	if have.Mask != nil {
		mask = *have.Mask
	}
	samePackets := have.Mark == r.Mark && mask == r.Mask && have.IifName == r.From
	anyAddress := have.Src == nil && have.Dst == nil
	sameAction := have.Table == r.Table && (have.Goto >= 0) == (r.Step == Skip)
	return samePackets && anyAddress && !have.Invert && sameAction
}

// takesAll reports whether a rule applies to packets with varve's marks, whatever their addresses are.
func takesAll(r netlink.Rule) bool {
	anyAddress := r.Src == nil && r.Dst == nil
	anyInterface := r.IifName == "" && r.OifName == ""
	anyPort := r.IPProto == 0 && r.Sport == nil && r.Dport == nil
	anyMetadata := r.Mask == nil && r.UIDRange == nil && r.Tos == 0
	anyPacket := anyAddress && anyInterface && anyPort && anyMetadata
	isLocalRule := r.Priority <= 0 || r.Table == unix.RT_TABLE_LOCAL
	return !isLocalRule && (r.Invert || anyPacket)
}

// ciliumPriority is that of Cilium's rule for its proxy, which has the same mark and table as varve's.
const ciliumPriority = 9

// ciliumRule returns the index of that rule, or -1. A rule of varve at this priority has a Skip rule before it.
func ciliumRule(have []netlink.Rule) int {
	if slices.ContainsFunc(have, func(h netlink.Rule) bool { return h.Priority == ciliumPriority-1 && h.Goto == ciliumPriority+1 }) {
		return -1
	}
	return slices.IndexFunc(have, func(h netlink.Rule) bool { return h.Priority == ciliumPriority && h.Table == abi.ProxyTable })
}

// firstPriority returns the priority of the first step. A rule that is added without a priority, as by wg-quick,
// comes before all others. If it takes all packets, varve's rules must move before it.
func firstPriority(have []netlink.Rule, usual int) (int, error) {
	i := slices.IndexFunc(have, takesAll) // the kernel lists rules by priority
	if i < 0 {
		return usual, nil
	}
	if first := min(usual, have[i].Priority-int(steps)); first >= lowestPriority {
		return first, nil
	}
	if !have[i].Invert && have[i].Table != unix.RT_TABLE_MAIN {
		return usual, nil // its table may have only a few routes
	}
	return usual,
		fmt.Errorf("the routing rule with priority %d comes before varve's, and takes packets from its proxies and its tunnel; "+
			"give it a priority of %d or more, or restart the program that has added it", have[i].Priority, usualPriority+steps)
}

// IPRuleTable is the list of rules of one address family in one network namespace.
type IPRuleTable struct {
	Handle *netlink.Handle
	Family int
}

// list returns all rules except Cilium's for its proxy; none if the kernel lacks the family. usual is the priority of
// the first step. Skip must come before Cilium's rule, because that leads to the same table.
func (t IPRuleTable) list(ctx context.Context) (have []netlink.Rule, usual int, err error) {
	have, err = netdump.Whole(ctx, func() ([]netlink.Rule, error) { return t.Handle.RuleList(t.Family) })
	if err != nil && !errors.Is(err, unix.EAFNOSUPPORT) {
		return nil, 0, fmt.Errorf("routing rules: %w", err)
	}
	i := ciliumRule(have)
	if i < 0 {
		return have, usualPriority, nil
	}
	return slices.Delete(have, i, i+1), ciliumPriority - int(steps), nil
}

// Ensure adds the rules that are missing or in the wrong place, and reports whether there were any. It adds a
// rule before it removes its old form. If there is no good place, the rules get the usual one, and blocked says why.
func (t IPRuleTable) Ensure(ctx context.Context, want ...IPRule) (changed bool, blocked, err error) {
	have, usual, err := t.list(ctx)
	if err != nil {
		return false, nil, err
	}
	first, blocked := firstPriority(have, usual)
	if slices.ContainsFunc(have, func(h netlink.Rule) bool {
		return slices.ContainsFunc(want, func(r IPRule) bool { return r.is(h) && h.Priority > first+int(r.Step) })
	}) {
		pause(ctx)
		have, usual, err = t.list(ctx)
		if err != nil {
			return false, nil, err
		}
		first, blocked = firstPriority(have, usual)
	}
	var old []netlink.Rule
	for _, r := range want {
		rule, found := r.at(t.Family, first), false
		for _, h := range have {
			if !r.is(h) {
				continue
			}
			if h.Priority == rule.Priority && h.Protocol == rule.Protocol && h.Goto == rule.Goto {
				found = true
			} else {
				old = append(old, h)
			}
		}
		if found {
			continue
		}
		changed = true
		if err := t.Handle.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
			return true, blocked, fmt.Errorf("routing rule %s: %w", r, err)
		}
	}
	return changed || len(old) > 0, blocked, t.delete(old)
}

// Find returns those of the rules that the kernel has, in any place.
func (t IPRuleTable) Find(ctx context.Context, rules ...IPRule) ([]IPRule, error) {
	have, _, err := t.list(ctx)
	return slices.DeleteFunc(slices.Clone(rules), func(r IPRule) bool { return !slices.ContainsFunc(have, r.is) }), err
}

// Remove removes the rules, in any place. Missing ones are no error.
func (t IPRuleTable) Remove(ctx context.Context, rules ...IPRule) error {
	have, _, err := t.list(ctx)
	if err != nil {
		return err
	}
	return t.delete(slices.DeleteFunc(have, func(h netlink.Rule) bool {
		return !slices.ContainsFunc(rules, func(r IPRule) bool { return r.is(h) })
	}))
}

// delete deletes listed rules. The kernel takes the first rule that has all the given fields, so the order counts.
func (t IPRuleTable) delete(rules []netlink.Rule) error {
	for _, r := range rules {
		if r.Table == 0 && r.Goto < 0 {
			r.Type = nl.FR_ACT_NOP // the library does not list the type
		}
		if err := t.Handle.RuleDel(&r); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("routing rule with priority %d: remove: %w", r.Priority, err)
		}
	}
	return nil
}

// SkipSourceCheck returns rules that keep checks of source addresses out of varve's tables. These look up the way
// back with the packet's mark, would find varve's route, and drop the packet. For IPv4 the kernel does so with
// src_valid_mark, and takes the interface to which the packet is routed as the incoming one. For IPv6 firewalld does
// so with the expression fib, which takes the loopback.
func SkipSourceCheck(family int, mark uint32, routedTo string) []IPRule {
	if family != netlink.FAMILY_V4 {
		routedTo = "lo"
	}
	return []IPRule{
		{Step: Last, Mark: mark, Mask: abi.MarkMask | mark},
		{Step: Skip, Mark: mark, Mask: abi.MarkMask | mark, From: routedTo},
	}
}
