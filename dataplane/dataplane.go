// Package dataplane makes the kernel match the desired tables. It writes the BPF maps in an
// order that never lets a forbidden packet pass (Syncer), creates and removes the
// containers' interfaces, and reads the events of the programs.
package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/netfilter"
	"github.com/varve-net/varve/internal/model/datapath"
	"github.com/varve-net/varve/internal/offload"
	"github.com/varve-net/varve/projections"
)

// DefaultGatewayMAC is the MAC address of every host side if no other one is configured. It
// is locally administered and spells "varve" in ASCII.
var DefaultGatewayMAC = [6]byte{0x02, 'v', 'a', 'r', 'v', 'e'}

// Config holds the settings of a Dataplane.
type Config struct {
	// PinDir is the directory for pinned maps and links. If it is not on a bpffs, one is
	// mounted there.
	PinDir string
	// GatewayMAC is the MAC address of the host side of every pair; zero:
	// DefaultGatewayMAC. It must not change while interfaces exist, because the agent
	// recognizes its own interfaces by it.
	GatewayMAC [6]byte
	// MapSizes sets the maximum number of entries of maps, by name. Other maps keep their
	// size.
	MapSizes map[string]uint32
	// Master is the interface of the node for which containers get IPVLAN slaves; empty:
	// containers get veth pairs.
	Master                 string
	EnableIPv4, EnableIPv6 bool
	Encrypted              bool // packets to other nodes are encrypted; see Encrypter
	NewFlowEvents          bool // send an event for each allowed flow
	// BBR makes BBR the congestion control of TCP on the node and in new containers. With BBRHostOnly, new containers
	// get CUBIC.
	BBR, BBRHostOnly bool
	// MaglevPlaces is the size of the Maglev tables, a prime number. The tables choose the backend for clients on other
	// machines. 0: choose it at random.
	MaglevPlaces int
	// Lifetimes apply to each flow from its next packet on.
	Lifetimes datapath.Lifetimes
	// Netns is the path of the node's network namespace; empty: that of this process.
	Netns string
	// Owner identifies the log from which the tables come. It consists of letters, digits
	// and underscores. If containers use the pins of another owner, they are not taken
	// over. Empty: not checked.
	Owner string
	// HostRecord is the path of a file that records changes to the host itself, so that
	// Leftovers can undo them. The ids of the pinned objects are saved beside it. Empty: not recorded.
	HostRecord string
	Logger     *slog.Logger // nil: log nothing
}

// Dataplane is the datapath of one node. Except for Close, it is safe for
// concurrent use.
type Dataplane struct {
	config  Config
	log     *slog.Logger
	objs    *bpf.Objects
	node    *namespace
	rules   *netfilter.Rules
	mounted bool // whether Open has mounted a bpffs

	recording     offload.Queue          // writes to config.HostRecord
	unsavedRecord atomic.Pointer[[]byte] // the content of config.HostRecord while the disk has no room for it
	lock          *os.File               // locks the directory of the pins
	head          *ebpf.Map

	beforeForwarding atomic.Pointer[beforeForwarding] // nil: the host forwards IPv6 by itself, or not at all

	mode    nodeMode // makes the interfaces of containers
	adopted *adoptedInterfaces

	maps   Maps
	syncer *Syncer

	settings  abi.Config // the settings that were written last
	guard     *bpf.Guard
	rows      *rowChecker
	driftPass int // counts the calls of SuspectInterfaces
	// overlayAttached: the programs of this process are attached to the device of the
	// tunnel.
	overlayAttached bool
	// noDirectRoutes: the host has no route from routeDirectly. noTunnelRule: it has no
	// rule from routeMarked.
	noDirectRoutes, noTunnelRule bool
	// hostChanges counts the changes of the host that Watch has seen. routed describes the last comparison of the routes to
	// other nodes.
	hostChanges    hostChangeCounter
	lastRouteCheck routeCheck
	knownWays      knownWays
	// configuredOverlay is the index of the tunnel device that this agent has configured; 0: none.
	configuredOverlay int

	mu   sync.Mutex
	bind map[uint32]int // the interfaces of the last Sync

	firewall firewall

	// pins must be held to create, list or remove pinned links. A listing fails if one of
	// them disappears meanwhile.
	pins     sync.Mutex
	known    knownPins
	services serviceState
	accel    sockOps

	eventsBusy   sync.Mutex
	eventHandler atomic.Pointer[func(Event) error] // the current function of Events
}

// Load loads the programs into the kernel, and opens the pinned maps of an earlier run, if
// there are any. It does not change traffic before TakeOver. The error is ErrPinsBusy if
// another process uses the pins.
func Load(c Config) (*Dataplane, error) {
	if c.GatewayMAC == [6]byte{} {
		c.GatewayMAC = DefaultGatewayMAC
	}
	if c.GatewayMAC[0]&1 != 0 {
		return nil, fmt.Errorf("dataplane: gateway MAC %x must be a unicast address", c.GatewayMAC)
	}
	if !c.EnableIPv4 && !c.EnableIPv6 {
		return nil, errors.New("dataplane: IPv4 and IPv6 are both disabled; enable one")
	}
	d := &Dataplane{config: c, log: c.Logger}
	if d.log == nil {
		d.log = slog.New(slog.DiscardHandler)
	}
	if err := d.load(); err != nil {
		return nil, errors.Join(fmt.Errorf("dataplane: %w", err), d.Close())
	}
	return d, nil
}

func (d *Dataplane) load() (err error) {
	if d.node, err = openNamespace(d.config.Netns); err != nil {
		return err
	}
	d.rules = netfilter.New(d.node.file)
	if d.mounted, err = bpf.MountBPFFS(d.config.PinDir); err != nil {
		return err
	}
	if d.lock, err = lockPins(d.config.PinDir); err != nil {
		return err
	}
	if err := d.restorePins(); err != nil {
		return err
	}
	mode, slaves := d.chooseMode()
	d.mode, d.adopted = mode, &adoptedInterfaces{d: d}
	d.objs, err = bpf.Load(bpf.Options{PinDir: d.config.PinDir, MapSizes: d.config.MapSizes, Slaves: slaves, Encrypted: d.config.Encrypted})
	return err
}

// TakeOver takes over the maps and links of an earlier run. Traffic continues under the
// existing rows. The programs on existing interfaces are replaced one by one, without a
// gap. Links of missing interfaces are removed. Until Sync, it changes no row. The error is
// ErrPinsForeign if the pins belong to another owner.
func (d *Dataplane) TakeOver() error {
	if err := d.takeOver(); err != nil {
		return fmt.Errorf("dataplane: %w", err)
	}
	return nil
}

func (d *Dataplane) takeOver() (err error) {
	if err := d.claim(); err != nil {
		return err
	}
	if err := d.objs.ReplaceMaps(context.Background()); err != nil {
		return err
	}
	if d.head, err = openHead(d.config.PinDir); err != nil {
		return err
	}
	d.maps = MapsOf(d.objs)
	d.syncer = NewSyncer(d.maps)
	if d.syncer.vacated, err = openVacated(NewKernelMap[abi.Addr, uint32]("vacated", d.objs.Maps()["vacated"]), d.endFlows, d.log); err != nil {
		return err
	}
	settings := abi.DefaultConfig(d.config.GatewayMAC)
	settings.EnableIPv4, settings.EnableIPv6 = d.config.EnableIPv4, d.config.EnableIPv6
	settings.NewFlowEvents, settings.IPVS = d.config.NewFlowEvents, d.hasIPVS()
	d.config.Lifetimes.Apply(&settings)
	if err := d.objs.SetConfig(settings); err != nil {
		return err
	}
	d.settings = settings
	d.guard = bpf.NewGuard(d.objs)
	d.rows = newRowChecker(d.syncer)
	if err := d.replacePrograms(); err != nil {
		return err
	}
	return d.notePins()
}

// claim marks the pins as those of our log, after links of missing interfaces have been
// removed.
func (d *Dataplane) claim() error {
	if err := d.node.do(func() error {
		_, err := d.objs.PruneLinks()
		return err
	}); err != nil {
		return err
	}
	connected, err := d.ListInterfaces(context.Background())
	if err != nil {
		return err
	}
	if err := claimPins(d.config.PinDir, d.config.Owner, connected); err != nil {
		return err
	}
	return d.mode.claim(context.Background())
}

// replacePrograms attaches the programs of this binary to the interfaces of an earlier run.
func (d *Dataplane) replacePrograms() error {
	return d.node.do(func() error {
		gone, err := d.objs.PruneLinks()
		if err != nil {
			return err
		}
		attached, err := d.objs.Attached()
		if err != nil {
			return err
		}
		for _, ifindex := range attached {
			if err := d.guard.Attach(ifindex); err != nil {
				return err
			}
		}
		d.log.Info("datapath loaded", "interfaces", len(attached), "stale_links", len(gone), "mounted_bpffs", d.mounted)
		return nil
	})
}

// Close releases the resources of this process. Pinned objects stay, so traffic and policy
// continue.
func (d *Dataplane) Close() error {
	var errs []error
	if d.syncer != nil {
		d.syncer.vacated.close()
	}
	if d.guard != nil {
		errs = append(errs, d.guard.Close())
		d.guard = nil
	}
	d.services.close()
	d.accel.close()
	d.known.Close()
	if d.objs != nil {
		errs = append(errs, d.objs.Close())
		d.objs = nil
	}
	if d.head != nil {
		errs = append(errs, d.head.Close())
		d.head = nil
	}
	if d.node != nil {
		errs = append(errs, d.node.close())
		d.node = nil
	}
	if d.lock != nil {
		errs = append(errs, d.lock.Close())
		d.lock = nil
	}
	return errors.Join(errs...)
}

// SetupNode adds the gateway addresses to the loopback, makes the node a router, and lets
// it deliver packets to the DNS proxy. It can be repeated. If firewall rules cannot be
// added, that is no error, but FirewallStatus reports it.
func (d *Dataplane) SetupNode(ctx context.Context, s NodeSpec) error {
	if err := errors.Join(d.removeOldRanges(s), d.restoreNode(ctx, s), d.setCongestionControl()); err != nil {
		return err
	}
	if s.HostPrefix != "" {
		if err := d.GuardNewInterfaces(); err != nil { // so that the new rules keep the guard of an earlier run
			d.log.Error("new interfaces may be open although a policy selects this node", "error", err)
		}
		changed, err := d.ensureRules(s)
		if len(changed) > 0 {
			d.log.Info("added firewall rules", "added", changed)
		}
		if errors.Is(err, netfilter.ErrNoMasquerade) {
			d.log.Warn("containers do not reach addresses outside the node yet", "error", err)
		} else if err != nil {
			d.log.Error("containers may not reach addresses outside the node", "error", err)
		}
	}
	if _, err := d.mode.setupNode(ctx, s); err != nil {
		return err
	}
	if s.DNSProxy {
		return d.refreshDevices(ctx)
	}
	return nil
}

func (d *Dataplane) restoreNode(ctx context.Context, s NodeSpec) error {
	settings, err := nodeSysctls(ctx, d.node, s)
	if err == nil {
		err = d.claimForwarding(s)
	}
	if err == nil {
		err = d.keepAdvertisements(s)
	}
	if err == nil {
		err = d.recordHostChanges(s, settings)
	}
	if err != nil {
		return err
	}
	return setupNode(ctx, d.node, s, settings)
}

// firewall holds everything that decides the firewall rules.
type firewall struct {
	sync.Mutex
	node NodeSpec // from the last ensureRules
	// untranslated has the destination ranges that need no masquerading, by the name of the caller of Untranslated.
	untranslated map[string][]netip.Prefix
	// bpfRanges is the map with the address ranges that the programs masquerade; nil before they are loaded. on says
	// that the programs masquerade. unable is the reason why they cannot.
	bpfRanges  Map[abi.IPCacheLPMKey, uint32]
	bpfEnabled bool
	guard      netfilter.Guard // from the last guardNewInterfaces
}

// ensureRules adds the firewall rules that the node needs and that are missing.
func (d *Dataplane) ensureRules(s NodeSpec) (changed []string, err error) {
	d.firewall.Lock()
	defer d.firewall.Unlock()
	d.firewall.node = s
	return d.applyRules()
}

// Untranslated sets destination ranges that are not masqueraded, in addition to those of SetupNode. Each caller has its
// own list, under the name by.
func (d *Dataplane) Untranslated(by string, ranges []netip.Prefix) error {
	f := &d.firewall
	f.Lock()
	defer f.Unlock()
	if slices.Equal(ranges, f.untranslated[by]) {
		return nil
	}
	if f.untranslated == nil {
		f.untranslated = map[string][]netip.Prefix{}
	}
	f.untranslated[by] = slices.Clone(ranges)
	if f.node.HostPrefix == "" {
		return nil // SetupNode comes later and adds them
	}
	_, err := d.applyRules()
	return err
}

// rulesOf returns the firewall rules that a node needs. The caller must hold d.firewall.
func (d *Dataplane) rulesOf(s NodeSpec) netfilter.Config {
	c := netfilter.Config{Table: tableOf(d.config.PinDir), Interfaces: s.HostPrefix, Tunnel: OverlayDevice, Ranges: s.Ranges, ClusterPort: s.ClusterPort, Encrypted: s.Encrypted}
	c.LeaveOthers, c.Guard = s.LeaveHostFirewall, d.firewall.guard
	for _, m := range s.Masquerade {
		m.Except = slices.Clone(m.Except)
		for _, by := range slices.Sorted(maps.Keys(d.firewall.untranslated)) {
			for _, r := range d.firewall.untranslated[by] {
				if r.Addr().Is4() == m.From[0].Addr().Is4() && !slices.Contains(m.Except, r) {
					m.Except = append(m.Except, r)
				}
			}
		}
		c.Masquerade = append(c.Masquerade, m)
	}
	return c
}

// tableOf returns the name of the nftables table for an agent with these pins. Two agents
// in one network namespace have different tables.
func tableOf(pinDir string) string {
	if pinDir = filepath.Clean(pinDir); pinDir != "/sys/fs/bpf/varve" {
		return fmt.Sprintf("varve-%08x", ownerOf(Config{PinDir: pinDir}).group)
	}
	return "varve"
}

// FirewallStatus returns the chains of other firewalls in which our rules let packets of containers pass. The error says why
// such packets may not leave the node.
func (d *Dataplane) FirewallStatus() (admitted []string, err error) { return d.rules.Report() }

// EmptyChains is netfilter.Rules.EmptyChains in the node's namespace.
func (d *Dataplane) EmptyChains() (idle []string, others int, err error) {
	return d.rules.EmptyChains()
}

// Sync makes the maps match desired; see Syncer.Sync.
func (d *Dataplane) Sync(ctx context.Context, desired *projections.Tables, bind map[uint32]int) (Stats, error) {
	return d.SyncDelta(ctx, desired, projections.Delta{}, bind)
}

// SyncDelta makes the maps match desired, and only processes what changed; see
// Syncer.SyncDelta.
func (d *Dataplane) SyncDelta(ctx context.Context, desired *projections.Tables, delta projections.Delta, bind map[uint32]int) (Stats, error) {
	stats, err := d.Enforce(ctx, desired, delta, bind)
	if err != nil {
		return stats, err
	}
	return stats, d.Clean()
}

// Enforce is the first part of SyncDelta. When it returns, the new tables apply to every
// packet; see Syncer.Enforce.
func (d *Dataplane) Enforce(ctx context.Context, desired *projections.Tables, delta projections.Delta, bind map[uint32]int) (Stats, error) {
	stats, err := d.syncer.Enforce(ctx, desired, delta, bind)
	if err != nil {
		return stats, fmt.Errorf("sync to revision %d: %w", desired.Revision, err)
	}
	d.mu.Lock()
	d.bind = maps.Clone(bind)
	d.mu.Unlock()
	return stats, d.migrate(ctx)
}

// Clean removes the old rows that Enforce left.
func (d *Dataplane) Clean() error { return d.syncer.Clean() }

// Resizes reports whether TakeOver will change the size of a map.
func (d *Dataplane) Resizes() bool { return d.objs.Resizes() }

// RetireMaps frees the old maps after TakeOver has changed the size of a map, and removes the pins of a later release.
// The caller must first replace all old programs, including those for services and for the tunnel.
func (d *Dataplane) RetireMaps(ctx context.Context) error {
	d.pins.Lock()
	defer d.pins.Unlock()
	if _, err := d.known.Restore(); err != nil { // Close would detach a link that has lost its pin
		return err
	}
	d.known.Close() // otherwise the next repair would restore the removed pins
	err := d.objs.RetireMaps(ctx)
	return errors.Join(err, d.notePins())
}

// ReadAhead is Syncer.ReadAhead.
func (d *Dataplane) ReadAhead(ctx context.Context) { d.syncer.ReadAhead(ctx) }

// Forget makes the next Sync read the maps again and repair differences.
func (d *Dataplane) Forget() { d.syncer.Forget() }

// KernelTables reads the maps and returns them as tables; see ReadTables.
func (d *Dataplane) KernelTables(ctx context.Context) (*projections.Tables, error) {
	return ReadTables(ctx, d.maps)
}

// Verify compares the maps with desired, row by row. It uses the interfaces of the last
// Sync.
func (d *Dataplane) Verify(ctx context.Context, desired *projections.Tables) ([]Difference, error) {
	d.mu.Lock()
	bind := d.bind
	d.mu.Unlock()
	return Verify(ctx, d.maps, desired, bind)
}

// Maps returns the maps that Sync writes, for reading.
func (d *Dataplane) Maps() Maps { return d.maps }

// Ifindex returns the interface number of a local endpoint's host side at the last Sync; 0:
// it has none.
func (d *Dataplane) Ifindex(endpointID uint32) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.bind[endpointID]
}

// Capacities returns the maximum number of rows of each map that Sync writes, by the name
// of the map. For maps that packets fill, see MapUses.
func (d *Dataplane) Capacities() map[string]int {
	out := map[string]int{}
	for _, m := range d.maps.all() {
		out[m.Name()] = m.MaxEntries()
	}
	return out
}
