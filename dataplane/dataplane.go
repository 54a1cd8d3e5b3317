package dataplane

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"sync"
	"sync/atomic"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane/internal/conntrack"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
	"github.com/varve-net/varve/dataplane/internal/iface"
	"github.com/varve-net/varve/dataplane/internal/kernel"
	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/dataplane/internal/overlay"
	"github.com/varve-net/varve/dataplane/internal/sockmap"
	"github.com/varve-net/varve/dataplane/internal/uplink"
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
	NoServices, NoDNSProxy bool // these features stay off, so their maps start tiny
	NewFlowEvents          bool // send an event for each allowed flow
	AnswerDenials          bool // containers get an ICMP error if policy denies their packets
	// Passive leaves adopted interfaces without programs, because their network enforces policies with its own.
	// Packets from the tunnel would bypass that network, so they reach no container.
	Passive bool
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

// Dataplane is the datapath of one node. It loads the programs, and passes each call on to the part below internal/ that
// has the subject. Except for Close, it is safe for concurrent use.
type Dataplane struct {
	config  Config
	node    *kernel.Node
	objs    *bpf.Objects // node.Objs
	mounted bool         // whether Load has mounted a bpffs
	lock    *os.File     // locks the directory of the pins
	head    *ebpf.Map

	host       *hostnet.Host
	firewall   *nodeFirewall
	interfaces *iface.Set
	uplinks    *uplink.Set
	tunnel     *overlay.Tunnel
	flows      *conntrack.Table
	sockmap    *sockmap.Accelerator
	detours    detourState
	services   serviceState // node.Pins guards it

	maps      Maps
	syncer    *Syncer
	snapshots *snapshotter
	rows      *rowChecker
	settings  abi.Config // the settings that were written last

	mu   sync.Mutex
	bind map[uint32]int // the interfaces of the last Sync

	eventsBusy   sync.Mutex
	metersBusy   sync.Mutex                                 // held by Readings
	eventHandler atomic.Pointer[func(datapath.Event) error] // the current function of Events
}

// Load loads the programs into the kernel, and opens the pinned maps of an earlier run, if
// there are any. It does not change traffic before TakeOver. It logs a warning if TakeOver will
// restart the datapath. The error is ErrPinsBusy if another process uses the pins.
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
	d := &Dataplane{config: c, settings: abi.DefaultConfig(c.GatewayMAC)}
	d.settings.EnableIPv4, d.settings.EnableIPv6 = c.EnableIPv4, c.EnableIPv6
	d.settings.NewFlowEvents = c.NewFlowEvents
	d.settings.Passive = c.Passive
	c.Lifetimes.Apply(&d.settings)
	if err := d.load(); err != nil {
		return nil, errors.Join(fmt.Errorf("dataplane: %w", err), d.Close())
	}
	return d, nil
}

// wire makes the parts.
func (d *Dataplane) wire(ns *netspace.Namespace) {
	c := d.config
	d.node = &kernel.Node{
		Namespace: ns, Owner: kernel.OwnerOf(c.PinDir, c.GatewayMAC), PinDir: c.PinDir, HostRecord: c.HostRecord,
		Log: cmp.Or(c.Logger, slog.New(slog.DiscardHandler)),
	}
	d.host = hostnet.New(d.node, c.host())
	d.firewall = newNodeFirewall(d.node, NodeSpec{})
	d.flows = conntrack.New(d.node, d.settings, d.report)
	d.node.CopyConnections = d.flows.CopyResized
	d.sockmap = sockmap.New(d.node)
	d.uplinks = uplink.New(d.node, uplink.Config{
		MaglevPlaces: cmp.Or(c.MaglevPlaces, directPlaces),
		Encrypted:    c.Encrypted,
		Loaded: func(u *bpf.Uplinks) error {
			return d.syncer.useMaglev(NewBytesMap("maglev", u.Maglev()), NewBytesMap("members", u.Members()), c.MaglevPlaces)
		},
	})
	d.tunnel = overlay.New(d.node, d.uplinks)
	interfaces := iface.Config{
		Master: c.Master, Passive: c.Passive, Flows: d.flows, Uplinks: d.uplinks,
		PutEndpoint: func(k abi.EndpointKey, v abi.EndpointValue) error { return d.syncer.putEndpoint(k, v) },
		PutAddress:  func(k abi.IPCacheKey, v abi.IPCacheValue) error { return d.syncer.putAddress(k, v) },
	}
	if c.BBR {
		interfaces.Congestion = c.host().ContainerCongestionControl()
	}
	d.interfaces = iface.New(d.node, interfaces)
}

func (c Config) host() hostnet.Config { return hostnet.Config{BBR: c.BBR, BBRHostOnly: c.BBRHostOnly} }

func (c Config) unusedMaps() (names []string) {
	for _, feature := range []struct {
		off  bool
		maps []string
	}{
		{!c.EnableIPv4, []string{"ct4"}},
		{!c.EnableIPv6, []string{"ct6"}},
		{c.NoServices, []string{"nat", "affinity", "searches"}},
		{c.NoDNSProxy, []string{"fqdn", "fqdn_flows"}},
	} {
		if feature.off {
			names = append(names, feature.maps...)
		}
	}
	return names
}

func (d *Dataplane) load() error {
	ns, err := netspace.Open(d.config.Netns)
	if err != nil {
		return err
	}
	d.wire(ns)
	if d.mounted, err = bpf.MountBPFFS(d.config.PinDir); err != nil {
		return err
	}
	if d.lock, err = lockPins(d.config.PinDir); err != nil {
		return err
	}
	if err := d.node.RestorePins(); err != nil {
		return err
	}
	if err := d.prepareRestart(); err != nil {
		return err
	}
	c := d.config
	d.objs, err = bpf.Load(bpf.Options{
		PinDir: c.PinDir, MapSizes: c.MapSizes, Slaves: c.Master != "", Encrypted: c.Encrypted, Unused: c.unusedMaps(),
		AnswerDenials: c.AnswerDenials,
	})
	d.node.Objs = d.objs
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
	if err := d.flows.OpenResized(); err != nil {
		return err
	}
	if d.head, err = openHead(d.config.PinDir); err != nil {
		return err
	}
	d.maps = MapsOf(d.objs)
	d.snapshots = newSnapshotter(d.maps)
	d.syncer = NewSyncer(d.snapshots.live)
	if d.syncer.vacated, err = openVacated(NewKernelMap[abi.Addr, uint32]("vacated", d.objs.Maps()["vacated"]), d.flows.End, d.node.Log); err != nil {
		return err
	}
	d.settings.IPVS = d.hasIPVS()
	if err := d.objs.SetConfig(d.settings); err != nil {
		return err
	}
	d.node.Guard = bpf.NewGuard(d.objs)
	d.rows = newRowChecker(d.syncer)
	if err := d.node.Replace(d.replacePrograms); err != nil {
		return err
	}
	return d.node.NotePins()
}

// claim marks the pins as those of our log, after links of missing interfaces have been
// removed.
func (d *Dataplane) claim() error {
	if err := d.node.Do(d.node.PruneLinks); err != nil {
		return err
	}
	connected, err := d.ListInterfaces(context.Background())
	if err != nil {
		return err
	}
	if err := claimPins(d.config.PinDir, d.config.Owner, connected); err != nil {
		return err
	}
	return d.interfaces.Claim(context.Background())
}

// replacePrograms attaches the programs of this binary to the interfaces of an earlier run.
func (d *Dataplane) replacePrograms() error {
	return d.node.Do(func() error {
		gone, err := d.objs.PruneLinks()
		if err != nil {
			return err
		}
		attached, err := d.objs.Attached()
		if err != nil {
			return err
		}
		for _, ifindex := range attached {
			if err := d.node.Guard.Attach(ifindex); err != nil {
				return err
			}
		}
		d.node.Log.Info("datapath loaded", "interfaces", len(attached), "stale_links", len(gone), "mounted_bpffs", d.mounted)
		return nil
	})
}

// Close releases the resources of this process. Pinned objects stay, so traffic and policy
// continue.
func (d *Dataplane) Close() error {
	if d.isClosed() {
		return nil
	}
	var errs []error
	if d.syncer != nil {
		d.syncer.vacated.close()
	}
	if d.node.Guard != nil {
		errs = append(errs, d.node.Guard.Close())
	}
	d.services.close()
	d.uplinks.Close()
	d.sockmap.Close()
	d.node.Held.Close()
	errs = append(errs, d.flows.CloseResized())
	if d.objs != nil {
		errs = append(errs, d.objs.Close())
	}
	if d.head != nil {
		errs = append(errs, d.head.Close())
	}
	errs = append(errs, d.node.Close())
	if d.lock != nil {
		errs = append(errs, d.lock.Close())
	}
	d.node.Namespace = nil
	d.objs, d.node.Objs = nil, nil
	return errors.Join(errs...)
}

func (d *Dataplane) isClosed() bool { return d.node == nil || d.node.Namespace == nil }

// Enforce makes the maps match desired. When it returns, the new tables apply to every
// packet; see Syncer.Enforce.
func (d *Dataplane) Enforce(ctx context.Context, desired *projections.Tables, delta projections.Delta, bind map[uint32]int) (Stats, error) {
	stats, err := d.syncer.Enforce(ctx, desired, delta, bind)
	if err != nil {
		return stats, fmt.Errorf("sync to revision %d: %w", desired.Revision, err)
	}
	d.mu.Lock()
	d.bind = maps.Clone(bind)
	d.mu.Unlock()
	return stats, nil
}

// Clean removes the old rows that Enforce left.
func (d *Dataplane) Clean() error { return d.syncer.Clean() }

// Resizes reports whether TakeOver will change the size of a map.
func (d *Dataplane) Resizes() bool { return d.objs.Resizes() }

// RetireMaps frees the old maps after TakeOver has changed the size of a map, and removes the pins of other releases.
// The caller must first replace all old programs, including those for services and for the tunnel.
func (d *Dataplane) RetireMaps(ctx context.Context) error {
	d.node.Pins.Lock()
	defer d.node.Pins.Unlock()
	if _, err := d.node.Held.Restore(); err != nil { // Close would detach a link that has lost its pin
		return err
	}
	d.node.Held.Close() // otherwise the next repair would restore the removed pins
	err := d.flows.CopyResized(ctx)
	if err == nil {
		err = errors.Join(d.flows.CloseResized(), d.objs.RetireMaps(ctx))
	}
	return errors.Join(err, d.node.NotePins())
}

// ReadAhead is Syncer.ReadAhead.
func (d *Dataplane) ReadAhead(ctx context.Context) { d.syncer.ReadAhead(ctx) }

// Forget makes the next Sync read the maps again and repair differences.
func (d *Dataplane) Forget() { d.syncer.Forget() }

// KernelTables reads the maps and returns them as tables; see ReadTables.
func (d *Dataplane) KernelTables(ctx context.Context) (*projections.Tables, error) {
	return ReadTables(ctx, d.maps)
}

// Verify compares the maps with the tables in force, row by row, and also returns the maps as tables. Changes continue
// meanwhile. hold must call its argument with the tables in force, while no Sync runs. That call takes constant time.
func (d *Dataplane) Verify(
	ctx context.Context, hold func(func(*projections.Tables)) error,
) (have *projections.Tables, differences []datapath.Difference, err error) {
	var desired *projections.Tables
	var bind map[uint32]int
	err = d.snapshots.snapshot(ctx, func(mark func()) error {
		return hold(func(inForce *projections.Tables) {
			d.mu.Lock()
			defer d.mu.Unlock()
			desired, bind = inForce, d.bind
			mark()
		})
	}, func(m Maps) (err error) {
		if differences, err = Verify(ctx, m, desired, bind); err == nil {
			have, err = ReadTables(ctx, m)
		}
		return err
	})
	return have, differences, err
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
	out, written := map[string]int{}, d.maps
	if d.syncer == nil { // before TakeOver
		written = MapsOf(d.objs)
	}
	for _, m := range written.all() {
		out[m.Name()] = m.MaxEntries()
	}
	return out
}
