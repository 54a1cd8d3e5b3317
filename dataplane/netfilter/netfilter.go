// Package netfilter lets containers reach machines outside the cluster. It keeps varve's own
// nftables table, which masquerades packets that leave the cluster. It also adds rules to the
// host's other firewalls, which would otherwise drop forwarded packets of containers.
package netfilter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Masquerade replaces the source address of some packets with that of the node.
type Masquerade struct {
	// From are source ranges, all of one family.
	From []netip.Prefix
	// Except are destinations that are not masqueraded, because they have a route back to From. The ranges in From are
	// always excepted.
	Except []netip.Prefix
}

// Source is the address with which packets are masqueraded at some interfaces, instead of an address of the interface.
type Source struct {
	Addr       netip.Addr
	Interfaces []string
}

// Config contains everything on which the rules of a node depend.
type Config struct {
	Table string // name of our nftables table, which only this agent uses
	// Interfaces is the prefix of the names of all interfaces to containers.
	Interfaces string
	// Tunnel is the interface to other nodes of the cluster; empty: there is none.
	Tunnel string
	// Ranges are the ranges of the containers' addresses. Nobody outside may send packets
	// from these ranges, unless the host routes that address there, or from an address of the host to these ranges.
	Ranges     []netip.Prefix
	Masquerade []Masquerade
	Sources    []Source
	Encrypted  Encrypted
	Guard      Guard
	Detours    []Detour
	// ByPrograms: BPF programs masquerade instead of the rules, and can track this many
	// connections. 0: the rules masquerade.
	ByPrograms int
	// ClusterPort is the TCP port at which agents accept connections from other nodes; 0: none.
	ClusterPort uint16
	// LeaveOthers adds no rules to other firewalls, and removes those that were added before.
	LeaveOthers bool
	Transit     Transit
	// Adopted are the interfaces through which the host reaches adopted containers, and Cluster the ranges of the
	// containers that it reaches without the tunnel. Transit does not apply to them.
	Adopted []string
	Cluster []netip.Prefix
	// Trial are the limits that do not hold yet.
	Trial Limits

	grants  [2]grant      // by family; they follow from the host's rules
	scouts  bool          // the same
	opening connRateLimit // zero: it depends on how many connections the kernel can track
}

// legacyInterval is how often we check iptables-legacy, which does not report changes.
const legacyInterval = 10 * time.Second

// Rules manages the firewall rules of one network namespace. It is safe for concurrent use.
type Rules struct {
	netns         int                    // file descriptor of the namespace
	getGeneration func() (uint32, error) // generation; tests replace it

	mu          sync.Mutex
	generation  uint32 // of the ruleset when everything was in place; 0: check everything
	written     string // our table, as read back from the kernel
	legacyDue   time.Time
	nft, legacy []string // other chains that contain our rules, for nftables and iptables-legacy
	err         error
	config      Config // from the last Ensure
	lastScan    conntrackScan

	hostNFT, hostLegacy     []hostRule
	legacySize              [2]uint32 // rules and bytes of hostLegacy
	openedNFT, openedLegacy []string  // base chains that accept containers' packets by our rules
	grants                  [2]grant  // those in our table
	scouts                  bool      // it has the chains for scouts
	unlimited               bool      // the kernel has no nftables, but Transit needs it

	chains atomic.Pointer[baseChains] // from the last EmptyChains
}

// New returns the Rules for the network namespace of an open file. The file must stay open.
func New(netns *os.File) *Rules { return &Rules{netns: int(netns.Fd()), getGeneration: generation} }

// Ensure adds missing rules, and returns descriptions of what was missing. If nobody has
// changed any rule since the last call, it needs only two requests to the kernel. On a kernel
// without nftables nothing can be missing, unless the rules have to masquerade.
func (r *Rules) Ensure(c Config) (changed []string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.Trial != r.config.Trial {
		r.legacyDue = time.Time{}
	}
	if !reflect.DeepEqual(c, r.config) {
		r.generation, r.written = 0, ""
	}
	r.config = c
	err = r.inNetns(func(conn *nftables.Conn) (err error) {
		changed, err = r.ensure(conn, c)
		return err
	})
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL) && r.written == "" {
		err = fmt.Errorf("%w; does this kernel support nftables (modules nf_tables, nft_masq, nft_fib_inet, nft_ct)?", err)
	}
	r.err = err
	return changed, err
}

// ErrNoMasquerade is returned by Ensure if the rules must masquerade, but the kernel has no nftables.
var ErrNoMasquerade = errors.New("the kernel has no nftables, so nobody gives what containers send to the outside the node's address; " +
	"load its modules (nf_tables, nft_masq, nft_fib_inet, nft_ct), or have BPF do it with --enable-bpf-masquerade")

func (r *Rules) ensure(conn *nftables.Conn, c Config) (changed []string, err error) {
	r.unlimited = conn == nil && c.Transit.Any()
	if conn == nil && c.ByPrograms == 0 && len(c.Masquerade) > 0 {
		return nil, ErrNoMasquerade
	}
	if conn == nil && len(c.Detours) > 0 {
		return nil, errors.New("the kernel has no nftables, so the node's UDP sockets cannot follow their services")
	}
	legacyDiffers, unread := r.followLegacy(time.Now().After(r.legacyDue))
	if legacyDiffers {
		r.generation, r.legacyDue = 0, time.Time{}
	}
	var failed error // iptables-legacy needs its rules anyway
	if conn != nil {
		now, err := generation()
		if err != nil {
			return nil, err
		}
		if now != r.generation || now == 0 {
			r.generation = 0
			if changed, failed = r.ensureNFT(conn, c); failed == nil {
				// This is the generation from before the comparison. So after a change meanwhile, our own or another
				// program's, the next call compares everything again.
				r.generation = now
			}
		}
	}
	if now := time.Now(); now.After(r.legacyDue) {
		more, err := r.ensureLegacy(c)
		changed = append(changed, more...)
		if err != nil {
			return changed, errors.Join(unread, failed, err)
		}
		r.legacyDue = now.Add(legacyInterval)
	}
	return changed, errors.Join(unread, failed)
}

func (r *Rules) ensureNFT(conn *nftables.Conn, c Config) (changed []string, err error) {
	have, err := readTable(conn, c.Table)
	if err != nil {
		return nil, err
	}
	// If the host's rules cannot be read, the last ones count.
	rules, unread := readHostRules(conn, c.Transit.Any())
	if unread == nil {
		r.hostNFT = rules
	}
	c.grants = c.Transit.grants(slices.Concat(r.hostNFT, r.hostLegacy))
	c.scouts = needScouts(slices.Concat(r.hostNFT, r.hostLegacy))
	lost := have == "" || have != r.written
	if lost || c.scouts != r.scouts || !reflect.DeepEqual(c.grants, r.grants) {
		if err := writeTable(conn, c); err != nil {
			return nil, fmt.Errorf("nftables: table inet %s: %w", c.Table, err)
		}
		if r.written, err = readTable(conn, c.Table); err != nil {
			return nil, err
		}
		r.grants, r.scouts = c.grants, c.scouts
	}
	if lost {
		changed = append(changed, "table inet "+c.Table)
	}
	if c.LeaveOthers {
		r.nft, r.openedNFT = nil, nil
		return changed, errors.Join(unread, removeFromOthers(conn, c))
	}
	admitted, opened, added, err := allowByNFT(conn, c)
	r.openedNFT = opened
	input, addedToInput, failed := allowToProxies(conn, c)
	r.nft = append(admitted, input...)
	return slices.Concat(changed, added, addedToInput), errors.Join(unread, err, failed)
}

// generation returns a number that the kernel increases with every change of a rule.
func generation() (uint32, error) {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_UNSPEC, Version: nl.NFNETLINK_V0})
	answers, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil {
		return 0, fmt.Errorf("nftables: %w", err)
	}
	for _, m := range answers {
		attrs, err := nl.ParseRouteAttr(m[nl.SizeofNfgenmsg:])
		if err != nil {
			return 0, fmt.Errorf("nftables: %w", err)
		}
		for _, a := range attrs {
			if a.Attr.Type == unix.NFTA_GEN_ID && len(a.Value) == 4 {
				return binary.BigEndian.Uint32(a.Value), nil
			}
		}
	}
	return 0, nil
}

var errFull = errors.New("the kernel's connection tracking table is full, so new connections to other hosts fail; increase net.netfilter.nf_conntrack_max")

// ErrUnlimited says that the kernel cannot enforce a Transit.
var ErrUnlimited = errors.New("varve has turned forwarding on, and without nftables it cannot limit that to containers, so the host routes " +
	"for its neighbours; load the module nf_tables, or turn forwarding on at boot if the host may be a router")

// Report returns the chains of other firewalls that contain our rules. The error says why
// packets of containers may not leave the node.
func (r *Rules) Report() (admitted []string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err = r.err; err == nil && r.lastScan.full {
		err = errFull
	}
	return slices.Concat(r.nft, r.legacy), err
}

// Err returns the error of the last Ensure, or ErrUnlimited.
func (r *Rules) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unlimited {
		return ErrUnlimited
	}
	return r.err
}

// Find returns everything that Ensure has added in the namespace. It changes nothing.
func (r *Rules) Find(c Config) (found []string, err error) {
	err = r.inNetns(func(conn *nftables.Conn) error {
		if conn == nil {
			found, err = findLegacy()
			return err
		}
		have, err := readTable(conn, c.Table)
		if err != nil {
			return err
		}
		if isOfAgent(have) {
			found = append(found, "table inet "+c.Table)
		}
		ours, err := oursInOthers(conn, c)
		if err != nil {
			return err
		}
		for _, rule := range ours {
			found = append(found, chainName(rule.Chain))
		}
		found = slices.Compact(found)
		legacy, err := findLegacy()
		found = append(found, legacy...)
		return err
	})
	return found, err
}

// isOfAgent reports whether the text of readTable is that of an agent's table.
func isOfAgent(table string) bool { return strings.Contains("\n"+table, "\n"+incomingChain+" ") }

// Remove removes everything that Find returns. If c has a Transit, a table stays that keeps it closed.
func (r *Rules) Remove(c Config) error {
	rules, err := r.allHostRules()
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.generation, r.written, r.nft, r.legacy = 0, "", nil, nil
	return r.inNetns(func(conn *nftables.Conn) error {
		if conn == nil {
			return removeLegacy()
		}
		have, err := readTable(conn, c.Table)
		if err != nil {
			return err
		}
		table := &nftables.Table{Name: c.Table, Family: nftables.TableFamilyINet}
		if isOfAgent(have) {
			conn.DelTable(table)
		}
		if c.Transit.Any() && (have == "" || isOfAgent(have)) {
			c.grants = c.Transit.grants(rules)
			if err := addLastingTransit(conn, conn.AddTable(table), c); err != nil {
				return err
			}
		}
		if err := removeFromOthers(conn, c); err != nil {
			return err
		}
		return removeLegacy()
	})
}

// removeFromOthers removes our rules from the chains of other firewalls, and sends all changes that conn has queued.
func removeFromOthers(conn *nftables.Conn, c Config) error {
	ours, err := oursInOthers(conn, c)
	if err != nil {
		return err
	}
	for _, rule := range ours {
		if err := conn.DelRule(rule); err != nil {
			return fmt.Errorf("nftables: %s: %w", chainName(rule.Chain), err)
		}
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("nftables: %w", err)
	}
	return nil
}

// inNetns runs fn on a thread in the namespace, so that commands started by fn run there
// too. conn is nil if the kernel has no nftables.
func (r *Rules) inNetns(fn func(*nftables.Conn) error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		home, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			done <- fmt.Errorf("network namespace of a thread: %w", err)
			return
		}
		defer func() {
			if unix.Setns(home, unix.CLONE_NEWNET) == nil {
				runtime.UnlockOSThread() // otherwise the thread ends with this function
			}
			unix.Close(home)
		}()
		if err := unix.Setns(r.netns, unix.CLONE_NEWNET); err != nil {
			done <- fmt.Errorf("setns: %w", err)
			return
		}
		// This request makes the kernel load the nftables module, if there is one.
		if _, err := r.getGeneration(); errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EINVAL) {
			done <- fn(nil)
			return
		}
		// A table is written in one message, which can list all nodes. The kernel answers each of its rules at once.
		conn, err := nftables.New(nftables.AsLasting(), nftables.WithSockOptions(func(c *netlink.Conn) error {
			return errors.Join(c.SetWriteBuffer(8<<20), c.SetReadBuffer(16<<20))
		}))
		if err != nil {
			done <- fmt.Errorf("nftables: %w", err)
			return
		}
		done <- errors.Join(fn(conn), conn.CloseLasting())
	}()
	return <-done
}
