package othernet

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/x/netdump"
)

// Cilium's IPsec selects packets by these marks. varve gives its own packets the same marks, with other meanings.
const (
	ciliumMarkMask    = 0xf00
	ciliumMarkDecrypt = 0xd00
	ciliumMarkEncrypt = 0xe00
)

// ciliumForwardPriority is the priority of Cilium's XFRM policies for forwarded packets. They have no mark.
const ciliumForwardPriority = 2975

// findCiliumIPsec notes the XFRM states and policies of Cilium. It asks only on a machine that has other parts of
// Cilium, because the question loads a module of the kernel.
func (s *survey) findCiliumIPsec(ctx context.Context) error {
	if s.found[Cilium] == nil {
		return nil
	}
	h, err := netlink.NewHandle(unix.NETLINK_XFRM)
	if errors.Is(err, unix.EPROTONOSUPPORT) { // a kernel without XFRM
		return nil
	}
	if err != nil {
		return fmt.Errorf("XFRM: %w", err)
	}
	defer h.Close()
	policies, err := netdump.Whole(ctx, func() ([]netlink.XfrmPolicy, error) { return h.XfrmPolicyList(netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("XFRM policies: %w", err)
	}
	states, err := netdump.Whole(ctx, func() ([]netlink.XfrmState, error) { return h.XfrmStateList(netlink.FAMILY_ALL) })
	if err != nil {
		return fmt.Errorf("XFRM states: %w", err)
	}
	var commands []string
	for _, p := range policies {
		if isCiliumPolicy(p) {
			commands = append(commands, fmt.Sprint("ip xfrm policy delete index ", p.Index, " ", p.Dir)+markWords(p.Mark))
		}
	}
	for _, state := range states {
		if isCiliumMark(state.Mark) {
			id := fmt.Sprintf("src %s dst %s proto %s spi %#x", state.Src, state.Dst, state.Proto, uint32(state.Spi))
			commands = append(commands, "ip xfrm state delete "+id+markWords(state.Mark))
		}
	}
	if commands != nil {
		s.add(Cilium, Object{Kind: RuleKind, Name: "IPsec states and policies", Commands: commands})
	}
	return nil
}

func isCiliumMark(m *netlink.XfrmMark) bool {
	if m == nil || m.Mask&ciliumMarkMask != ciliumMarkMask {
		return false
	}
	return slices.Contains([]uint32{ciliumMarkDecrypt, ciliumMarkEncrypt}, m.Value&ciliumMarkMask)
}

// isCiliumPolicy reports whether Cilium has made an XFRM policy. Those without a mark have one optional template.
func isCiliumPolicy(p netlink.XfrmPolicy) bool {
	if p.Mark != nil {
		return isCiliumMark(p.Mark)
	}
	if len(p.Tmpls) != 1 || p.Tmpls[0].Optional == 0 || p.Tmpls[0].Reqid != 0 {
		return false
	}
	if p.Dir == netlink.XFRM_DIR_FWD {
		return p.Priority == ciliumForwardPriority
	}
	return p.Dir == netlink.XFRM_DIR_IN && p.Priority == 0
}

// markWords returns a mark in the words of ip(8), after a space. It returns "" for nil.
func markWords(m *netlink.XfrmMark) string {
	if m == nil {
		return ""
	}
	return fmt.Sprintf(" mark %#x mask %#x", m.Value, m.Mask)
}
