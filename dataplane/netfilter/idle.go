package netfilter

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"unsafe"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// EmptyChains returns the chains and tables that have no rule. Packets through the host's stack still pass them, and an empty
// NAT chain makes the kernel track every connection. others is the number of chains and tables that have rules. Idle
// does not read the rules of iptables-legacy, because there may be thousands.
func (r *Rules) EmptyChains() (idle []string, others int, err error) {
	err = r.inNetns(func(conn *nftables.Conn) error {
		found, err := r.baseChains(conn)
		if err != nil {
			return err
		}
		idle, others = slices.Clone(found.idle), found.others
		for _, f := range legacyFamilies {
			for _, table := range f.tables() {
				rules, err := legacyCount(f.family, f.level, table)
				if errors.Is(err, unix.EAFNOSUPPORT) {
					continue // a kernel without IPv6 can still have its tables
				}
				if err != nil {
					return fmt.Errorf("%s table %s: %w", f.command, table, err)
				}
				if rules > 0 {
					others++
				} else {
					idle = append(idle, f.command+" table "+table)
				}
			}
		}
		slices.Sort(idle)
		return nil
	})
	return idle, others, err
}

// baseChains is the part of nftables in the result of EmptyChains, for one generation of the ruleset.
type baseChains struct {
	generation uint32
	idle       []string
	others     int
}

// baseChains reads the chains, unless no rule has changed since the last call.
func (r *Rules) baseChains(conn *nftables.Conn) (*baseChains, error) {
	found := new(baseChains)
	found.generation, _ = r.getGeneration() // 0 after an error
	if last := r.chains.Load(); last != nil && last.generation == found.generation && found.generation != 0 {
		return last, nil
	}
	chains, err := listChains(conn)
	if err != nil {
		return nil, err
	}
	for _, ch := range chains {
		if ch.Hooknum == nil {
			continue // not a base chain: only other chains jump to it
		}
		rules, err := conn.GetRules(ch.Table, ch)
		if err != nil {
			return nil, fmt.Errorf("nftables: %s: %w", chainName(ch), err)
		}
		if len(rules) > 0 || ch.Policy != nil && *ch.Policy == nftables.ChainPolicyDrop {
			found.others++
			continue
		}
		found.idle = append(found.idle, chainName(ch))
	}
	r.chains.Store(found)
	return found, nil
}

// getInfo is IPT_SO_GET_INFO, and the same for IPv6.
const getInfo = 64

// tableInfo is struct ipt_getinfo.
type tableInfo struct {
	name              [32]byte
	hooks             uint32 // one bit for each hook
	entries, defaults [5]uint32
	count, size       uint32 // of all entries
}

// legacyCount returns the number of rules in a table. It does not count the policy of each hook and the end mark.
func legacyCount(family, level int, table string) (int, error) {
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	var info tableInfo
	copy(info.name[:], table)
	size := uint32(unsafe.Sizeof(info))
	if _, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), getInfo, uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0); errno != 0 {
		return 0, errno
	}
	return int(info.count) - bits.OnesCount32(info.hooks) - 1, nil
}
