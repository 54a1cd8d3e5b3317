// Package xfrm writes the states and policies of IPsec between nodes to the kernel.
package xfrm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/netdump"
	"github.com/varve-net/varve/projections/ipsec"
)

// Config says which packets between nodes are encrypted.
type Config struct {
	Port uint16 // UDP port of the tunnel, whose packets are encrypted
	// Strict drops tunnel packets in clear text, in both directions. Otherwise they pass to and from peers that do not encrypt yet.
	Strict bool
	// Nodes also encrypts all other traffic between nodes, except for ClusterPort,
	// which uses TLS. It covers only the addresses of the tunnel, and hides the packets from the
	// programs. So the agent uses the map seals instead.
	Nodes       bool
	ClusterPort uint16
	// AcceptNodes accepts what a node with Nodes sends.
	AcceptNodes bool
}

// Reqid marks the states that the agent has made. The priorities mark its policies.
const Reqid = 0x76727666

// espMode is "bound end-to-end tunnel". Packets look like those of the transport mode. But
// after decryption they come back to the interface, where the programs deliver them. In
// transport mode, the kernel would hand each packet to another thread.
const espMode = netlink.XFRM_MODE_BEET

const (
	policyBypass = 0x7601 + iota
	policyPeer
	policyRest
	policyLast = 0x7fff7601 // applies only where other software has no policy
)

// Types of ICMPv6 (RFC 4861).
const (
	neighbourSolicitation  = 135
	neighbourAdvertisement = 136
)

// replayWindow is the size of ESP's anti-replay window, in packets.
const replayWindow = 1024

// Encrypter manages the kernel's IPsec between nodes. Only one caller may use it at a time.
type Encrypter struct {
	config Config
	handle *netlink.Handle

	mu      sync.Mutex
	written map[espSelector]espPolicy
}

var _ ipsec.Kernel = (*Encrypter)(nil)

// Open opens the IPsec of a network namespace.
func Open(node *netspace.Namespace, e Config) (*Encrypter, error) {
	h, err := netlink.NewHandleAt(netns.NsHandle(node.File.Fd()), unix.NETLINK_XFRM)
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return nil, fmt.Errorf("this kernel has no IPsec, or its module xfrm_user is not loaded: %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("netlink for IPsec: %w", err)
	}
	return &Encrypter{config: e, handle: h, written: map[espSelector]espPolicy{}}, nil
}

// Close closes the connection to the kernel.
func (e *Encrypter) Close() error { e.handle.Close(); return nil }

// States implements ipsec.Kernel.
func (e *Encrypter) States(ctx context.Context) (map[ipsec.State]uint64, error) {
	all, err := netdump.Whole(ctx, func() ([]netlink.XfrmState, error) { return e.handle.XfrmStateList(netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("states of IPsec: %w", err)
	}
	out := map[ipsec.State]uint64{}
	for i := range all {
		if s := &all[i]; s.Reqid == Reqid && s.Proto == netlink.XFRM_PROTO_ESP && s.Aead != nil { // the kernel also lists requested states that were never created
			out[ipsec.State{Src: netspace.AddrOf(s.Src), Dst: netspace.AddrOf(s.Dst), SPI: uint32(s.Spi)}] = s.Statistics.Packets
		}
	}
	return out, nil
}

// Add implements ipsec.Kernel.
func (e *Encrypter) Add(_ context.Context, a ipsec.Association) error {
	s := stateOf(a.State)
	s.ReplayWindow, s.ESN = replayWindow, true // without ESN, a state ends after 2^32 packets
	s.Aead = &netlink.XfrmStateAlgo{Name: ipsec.Algorithm, Key: a.Key, ICVLen: 128}
	err := e.handle.XfrmStateAdd(s)
	switch {
	case errors.Is(err, unix.EEXIST):
		return ipsec.ErrTaken
	case errors.Is(err, unix.EPROTONOSUPPORT), errors.Is(err, unix.ENOSYS), errors.Is(err, unix.ENOENT):
		return fmt.Errorf("this kernel lacks ESP or AES-GCM; load the modules esp4, esp6, gcm and seqiv: %w", err)
	}
	return err
}

// Remove implements ipsec.Kernel.
func (e *Encrypter) Remove(_ context.Context, s ipsec.State) error {
	if err := e.handle.XfrmStateDel(stateOf(s)); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("state of IPsec from %s to %s: remove: %w", s.Src, s.Dst, err)
	}
	return nil
}

func stateOf(s ipsec.State) *netlink.XfrmState {
	return &netlink.XfrmState{
		Src: s.Src.AsSlice(), Dst: s.Dst.AsSlice(), Proto: netlink.XFRM_PROTO_ESP, Mode: espMode, Spi: int(s.SPI), Reqid: Reqid,
		Selector: &netlink.XfrmPolicy{Src: netspace.HostNet(s.Src), Dst: netspace.HostNet(s.Dst)}, // the addresses after decryption
	}
}

// espSelector says to which packets a policy applies, and espPolicy what happens to them.
type espSelector struct {
	dir              netlink.Dir
	src, dst         netip.Prefix
	proto            netlink.Proto
	srcPort, dstPort uint16
}

type espPolicy struct {
	priority int
	action   netlink.PolicyAction
	esp      bool
	spi      uint32 // 0 with esp: any
	optional bool   // with esp: also accept packets in clear text
}

func (s espSelector) String() string {
	return fmt.Sprintf("from %s to %s", s.src, s.dst)
}

// Direct implements ipsec.Kernel.
func (e *Encrypter) Direct(ctx context.Context, peers []ipsec.Peer) (changed []string, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	want := e.policies(peers)
	have, err := e.list(ctx)
	if err != nil {
		return nil, err
	}
	exceptionsFirst := func(a, b espSelector) int { return cmp.Compare(want[a].priority, want[b].priority) }
	for _, s := range slices.SortedFunc(maps.Keys(want), exceptionsFirst) {
		p := want[s]
		if have[s] == p {
			continue
		}
		if e.written[s] == p {
			changed = append(changed, "the policy was missing: "+s.String())
		}
		if failed := e.handle.XfrmPolicyUpdate(policyOf(s, p)); errors.Is(failed, unix.EAFNOSUPPORT) {
			delete(want, s) // a kernel without IPv6
		} else if failed != nil {
			err = errors.Join(err, fmt.Errorf("policy of IPsec %s: %w", s, failed))
			delete(want, s)
			delete(have, s) // the old policy stays; without any, packets would not be encrypted
		}
	}
	for s, p := range have {
		if _, ok := want[s]; ok {
			continue
		}
		if failed := e.handle.XfrmPolicyDel(policyOf(s, p)); failed != nil && !errors.Is(failed, unix.ENOENT) {
			err = errors.Join(err, fmt.Errorf("policy of IPsec %s: remove: %w", s, failed))
		}
	}
	e.written = want
	slices.Sort(changed)
	return changed, err
}

// allPrefixes has the ranges with all addresses.
var allPrefixes = []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}

// policies returns the policies that make packets to peers use the state that each peer requires. The policies for all
// nodes exist from the start, before this node knows any peer.
func (e *Encrypter) policies(peers []ipsec.Peer) map[espSelector]espPolicy {
	out := map[espSelector]espPolicy{}
	if e.config.Port == 0 {
		return out
	}
	for _, all := range allPrefixes {
		tunnel := espSelector{dir: netlink.XFRM_DIR_OUT, src: all, dst: all, proto: unix.IPPROTO_UDP, dstPort: e.config.Port}
		if e.config.Strict {
			out[tunnel] = espPolicy{priority: policyRest, action: netlink.XFRM_POLICY_BLOCK}
		}
		// Without an inbound policy, the kernel drops the packets that it has decrypted.
		tunnel.dir = netlink.XFRM_DIR_IN
		out[tunnel] = espPolicy{priority: policyRest, esp: true}
		if e.config.Nodes || e.config.AcceptNodes {
			for _, dir := range []netlink.Dir{netlink.XFRM_DIR_IN, netlink.XFRM_DIR_FWD} { // the host may forward packets to its own address
				out[espSelector{dir: dir, src: all, dst: all}] = espPolicy{priority: policyLast, esp: true, optional: true}
			}
		}
	}
	one := func(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
	for _, p := range peers {
		if !p.Required && !e.config.Strict {
			everywhere := netip.PrefixFrom(p.Dst, 0).Masked()
			from := espSelector{dir: netlink.XFRM_DIR_IN, src: one(p.Dst), dst: everywhere, proto: unix.IPPROTO_UDP, dstPort: e.config.Port}
			out[from] = espPolicy{priority: policyPeer, esp: true, optional: true}
		}
		way := espPolicy{priority: policyPeer, action: netlink.XFRM_POLICY_BLOCK}
		switch {
		case p.State == ipsec.Encrypted:
			way = espPolicy{priority: policyPeer, esp: true, spi: p.Send.SPI}
		case p.State == ipsec.Plain && !e.config.Strict:
			continue
		}
		all := espSelector{dir: netlink.XFRM_DIR_OUT, src: one(p.Src), dst: one(p.Dst)}
		tunnel := all
		tunnel.proto, tunnel.dstPort = unix.IPPROTO_UDP, e.config.Port
		out[tunnel] = way
		if !e.config.Nodes {
			continue
		}
		out[all] = way
		// The log must reach a node even if its keys are wrong.
		for _, s := range []espSelector{{srcPort: e.config.ClusterPort}, {dstPort: e.config.ClusterPort}} {
			s.dir, s.src, s.dst, s.proto = all.dir, all.src, all.dst, unix.IPPROTO_TCP
			out[s] = espPolicy{priority: policyBypass}
		}
		if p.Src.Is6() { // neighbour discovery bypasses IPsec; a selector has the ICMPv6 type as its source port
			all.proto = unix.IPPROTO_ICMPV6
			for _, all.srcPort = range []uint16{neighbourSolicitation, neighbourAdvertisement} {
				out[all] = espPolicy{priority: policyBypass}
			}
		}
	}
	return out
}

// list returns the policies that an Encrypter made.
func (e *Encrypter) list(ctx context.Context) (map[espSelector]espPolicy, error) {
	out := map[espSelector]espPolicy{}
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		all, err := netdump.Whole(ctx, func() ([]netlink.XfrmPolicy, error) { return e.handle.XfrmPolicyList(family) })
		if err != nil {
			return nil, fmt.Errorf("policies of IPsec: %w", err)
		}
		for _, p := range all {
			if !slices.Contains([]int{policyBypass, policyPeer, policyRest, policyLast}, p.Priority) || p.Dir > netlink.XFRM_DIR_FWD {
				continue
			}
			s := espSelector{dir: p.Dir, src: prefixOf(p.Src, family), dst: prefixOf(p.Dst, family), proto: p.Proto, srcPort: uint16(p.SrcPort), dstPort: uint16(p.DstPort)}
			way := espPolicy{priority: p.Priority, action: p.Action}
			if len(p.Tmpls) == 1 && p.Tmpls[0].Reqid == Reqid && p.Tmpls[0].Mode == espMode {
				way.esp, way.spi, way.optional = true, uint32(p.Tmpls[0].Spi), p.Tmpls[0].Optional != 0
			}
			out[s] = way
		}
	}
	return out, nil
}

// prefixOf converts a part of a selector; nil means everything.
func prefixOf(n *net.IPNet, family int) netip.Prefix {
	if n == nil || len(n.IP) == 0 {
		if family == netlink.FAMILY_V6 {
			return netip.PrefixFrom(netip.IPv6Unspecified(), 0)
		}
		return netip.PrefixFrom(netip.IPv4Unspecified(), 0)
	}
	return netspace.PrefixOf(n)
}

func policyOf(s espSelector, p espPolicy) *netlink.XfrmPolicy {
	out := &netlink.XfrmPolicy{
		Src: netspace.IPNet(s.src), Dst: netspace.IPNet(s.dst), Proto: s.proto, SrcPort: int(s.srcPort), DstPort: int(s.dstPort), Dir: s.dir,
		Priority: p.priority, Action: p.action,
	}
	if p.esp {
		out.Tmpls = []netlink.XfrmPolicyTmpl{{
			Src: s.src.Addr().AsSlice(), Dst: s.dst.Addr().AsSlice(), Proto: netlink.XFRM_PROTO_ESP, Mode: espMode, Spi: int(p.spi), Reqid: Reqid,
		}}
		if p.optional {
			out.Tmpls[0].Optional = 1
		}
	}
	return out
}

// End removes everything that any Encrypter has set up. After that, packets are sent in
// clear text.
func (e *Encrypter) End(ctx context.Context) error {
	e.config = Config{}
	_, err := e.Direct(ctx, nil)
	states, failed := e.States(ctx)
	err = errors.Join(err, failed)
	for s := range states {
		err = errors.Join(err, e.Remove(ctx, s))
	}
	return err
}

// Leftovers finds the states and policies that an Encrypter has left.
func Leftovers(ctx context.Context, node *netspace.Namespace) ([]kernel.Leftover, error) {
	e, err := Open(node, Config{})
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	policies, err := e.list(ctx)
	states, failed := e.States(ctx)
	if err = errors.Join(err, failed); err != nil || len(policies)+len(states) == 0 {
		return nil, errors.Join(err, e.Close())
	}
	return []kernel.Leftover{{Kind: "encryption", Name: fmt.Sprintf("%d states and %d policies of IPsec", len(states), len(policies)), What: "remove", Remove: func() error {
		return errors.Join(e.End(ctx), e.Close())
	}}}, nil
}
