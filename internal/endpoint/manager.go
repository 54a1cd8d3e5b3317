// Package endpoint connects containers to this node and disconnects them. It chooses the
// addresses, creates the interface and appends the events. The API uses it, and so can
// other code that starts containers.
package endpoint

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Ready is the state of an endpoint without problems.
const Ready = "ready"

// Interfaces is the part of the dataplane that manages interfaces.
type Interfaces interface {
	EnsureInterface(ctx context.Context, spec datapath.InterfaceSpec) (ifindex int, err error)
	ActivateInterface(ctx context.Context, spec datapath.InterfaceSpec) error
	RemoveInterface(ctx context.Context, hostName string) error
	// FindInterface describes an interface that somebody else made. ReleaseInterface
	// removes our programs from it.
	FindInterface(ctx context.Context, netns, containerName string) (datapath.InterfaceSpec, error)
	ReleaseInterface(ctx context.Context, hostName string) error
	// AdoptInterface finds an existing interface and attaches the programs again.
	AdoptInterface(ctx context.Context, hostName string) (ifindex int, err error)
	// LeadsElsewhere reports whether an interface was set up for another container.
	LeadsElsewhere(ctx context.Context, b datapath.Bound) (bool, error)
	ListInterfaces(ctx context.Context) ([]string, error)
	RepairInterface(ctx context.Context, b datapath.Bound) ([]datapath.Drift, error)
}

// Facts appends events about this node to the log; see cluster.Facts.
type Facts interface {
	// Append returns the revision of the fact. 0: the fact is in force here, but the log
	// does not have it yet.
	Append(ctx context.Context, actor string, e *eventpb.Event) (log.Revision, error)
}

// Workloads gives access to the workloads of an orchestrator.
type Workloads interface {
	// Workload waits until the workload with this name is known, or until ctx ends. An
	// empty uid matches any workload of the name.
	Workload(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error)
}

// Tables updates the maps in the kernel from the log.
type Tables interface {
	// Wait returns when a revision is in force.
	Wait(ctx context.Context, revision log.Revision) error
	// Resync writes the tables again, with the current interfaces of Bindings.
	Resync(ctx context.Context) error
}

// Config holds the settings and dependencies of a Manager.
type Config struct {
	Cluster, Node string
	// IPv4Range and IPv6Range are the ranges for the addresses of endpoints. More ranges
	// can be added to the node while it runs. The first address is the gateway of all
	// endpoints. The zero Prefix disables a family.
	IPv4Range, IPv6Range netip.Prefix
	// MoreAddresses asks the cluster for one more range for this node, because the given
	// one is full. nil: there are no more ranges.
	MoreAddresses func(ctx context.Context, full netip.Prefix) (log.Revision, error)
	// ForeignAddresses returns the addresses of containers that other networks have connected, each with a
	// description of its holder. The new endpoint ref in netns gets none of them. nil: there are none.
	ForeignAddresses func(ctx context.Context, ref fsm.EndpointRef, netns string) (map[netip.Addr]string, error)
	// ForeignRoute reports whether another network routes an address of a range. nil: none does.
	ForeignRoute func(netip.Addr, netip.Prefix) bool
	// IsHostAddress reports whether the host delivers the packets for an address to itself. nil: only the log says that.
	IsHostAddress func(netip.Addr) (bool, error)
	MTU           *MTU
	// MAC is the MAC address of every interface; nil: each one gets its own.
	MAC func() ([6]byte, error)
	// IPv4BigTCP and IPv6BigTCP enable BIG TCP for endpoints that do not request it themselves.
	IPv4BigTCP, IPv6BigTCP bool

	// AdoptBehind is the name of a bridge: only interfaces behind it can be adopted. Empty:
	// any interface.
	AdoptBehind string

	// Workloads has the details of workloads that a container runtime starts; nil: the
	// runtime gives them.
	Workloads Workloads

	View     func() fsm.View
	Facts    Facts
	Tables   Tables
	Links    Interfaces
	Bindings *Bindings
	Logger   *slog.Logger
}

// Manager connects workloads. No packet can leave a container before its programs and rows are in the kernel. To
// guarantee that, Add works in this order: it creates the interface, down, with programs; appends the event; waits for
// the rows; and sets the interface up. After a crash between two steps, Recover or a repeated Add completes the work.
// It is safe for concurrent use.
type Manager struct {
	Config
	addresses *addresses
	growing   sync.Mutex // held while the node requests one more range

	mu     sync.Mutex
	locks  map[fsm.EndpointRef]*refLock
	states map[fsm.EndpointRef]string // the problem of each endpoint that has one
	// withheld has the endpoints that have started without their host ports.
	withheld map[fsm.EndpointRef]bool
}

// refLock serializes the work on one endpoint.
type refLock struct {
	sync.Mutex
	users int
}

// New returns a Manager that knows no interfaces yet. Call Adopt before the tables are
// written, and Recover after that.
func New(c Config) *Manager {
	addresses := newAddresses(c.View, c.Node, c.IPv4Range, c.IPv6Range)
	addresses.foreignRoute = c.ForeignRoute
	addresses.ofHost = c.IsHostAddress
	return &Manager{
		Config: c, addresses: addresses,
		locks: map[fsm.EndpointRef]*refLock{}, states: map[fsm.EndpointRef]string{}, withheld: map[fsm.EndpointRef]bool{},
	}
}

// lock locks one endpoint and returns the function that unlocks it.
func (m *Manager) lock(ref fsm.EndpointRef) func() {
	m.mu.Lock()
	l := m.locks[ref]
	if l == nil {
		l = &refLock{}
		m.locks[ref] = l
	}
	l.users++
	m.mu.Unlock()
	l.Lock()
	return func() {
		l.Unlock()
		m.mu.Lock()
		defer m.mu.Unlock()
		if l.users--; l.users == 0 {
			delete(m.locks, ref)
		}
	}
}

// State returns the state of a local endpoint: Ready, or a text that describes the problem.
func (m *Manager) State(ref fsm.EndpointRef) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.states[ref]; s != "" {
		return s
	}
	return Ready
}

func (m *Manager) setState(ref fsm.EndpointRef, state string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if state == Ready {
		delete(m.states, ref)
	} else {
		m.states[ref] = state
	}
}

// Add connects a container. If the endpoint exists in the same network namespace, Add
// changes it to match the Spec, and created is false. The actor is the user who requests
// it.
func (m *Manager) Add(ctx context.Context, actor string, spec Spec) (ref fsm.EndpointRef, created bool, err error) {
	want, err := m.check(spec)
	if err != nil {
		return fsm.EndpointRef{}, false, withKind(ErrInvalid, err)
	}
	if want.Attachment != (Attachment{}) {
		defer m.lock(want.Attachment.lockName())()
	}
	if want.Attachment != (Attachment{}) || want.WorkloadUID != "" {
		if err := m.addWorkload(ctx, &want); err != nil {
			return want.Ref, false, withKind(ErrIncomplete, fmt.Errorf("endpoint %s: %w", want.Ref, err))
		}
	}
	if want.Attachment != (Attachment{}) && !want.Adopt {
		// Lost endpoints may have the last addresses, or the one that the runtime asks for.
		if err := m.DeleteLost(ctx, func(e *fsm.Endpoint) bool { return e.Ref != want.Ref }); err != nil {
			m.Logger.Warn("cannot delete the endpoints of containers that have ended", "error", err)
		}
	}
	if want.Adopt {
		// The address may still belong to a container that has ended.
		if err := m.DeleteGone(ctx); err != nil {
			return want.Ref, false, err
		}
	}
	defer m.lock(want.Ref)()

	old, exists := m.View().Endpoint(want.Ref)
	switch {
	case exists && old.Node != m.Node:
		return want.Ref, false, withKind(ErrExists, fmt.Errorf("endpoint %s: is on node %s; delete it there first", want.Ref, old.Node))
	case exists && old.NetnsID == want.netnsID && old.ContainerInterface == want.ContainerInterface &&
		(want.Attachment == Attachment{} || want.Attachment == attachmentOf(old)):
		return want.Ref, false, m.addAgain(ctx, actor, old, want)
	case exists && want.Adopt && want.Attachment == Attachment{} && !namespaceGone(old):
		// The user gave a wrong name or interface. Without this check, the other container
		// would lose its policy.
		return want.Ref, false, withKind(ErrExists, fmt.Errorf("endpoint %s: is interface %s of the running container in %s; release that one first, or choose another name", want.Ref, old.ContainerInterface, old.Netns))
	case exists:
		// The name belongs to a new container now.
		if err := m.remove(ctx, actor, old, m.disconnect); err != nil {
			return want.Ref, false, err
		}
	}
	return want.Ref, true, m.create(ctx, actor, want, old)
}

// create makes a new incarnation of an endpoint. old is the previous one, or nil.
func (m *Manager) create(ctx context.Context, actor string, w checkedSpec, old *fsm.Endpoint) (err error) {
	var undos []func()
	undo := func(f func()) { undos = append(undos, f) }
	defer func() {
		if err != nil {
			for _, f := range slices.Backward(undos) {
				f()
			}
		}
	}()

	mac := newMAC()
	if m.MAC != nil {
		if mac, err = m.MAC(); err != nil {
			return withKind(ErrRefused, fmt.Errorf("endpoint %s: %w", w.Ref, err))
		}
	}
	host := hostName(m.Cluster, m.Node, w.Ref)
	if w.Adopt {
		found, err := m.find(ctx, w)
		if err != nil {
			return withKind(ErrRefused, fmt.Errorf("endpoint %s: %w", w.Ref, err))
		}
		w.ipv4, w.ipv6, mac, host = found.IPv4, found.IPv6, found.MAC, found.HostName
	} else {
		if err := m.reserveAddresses(ctx, &w); err != nil {
			return fmt.Errorf("endpoint %s: %w", w.Ref, err)
		}
		defer m.addresses.release(w.ipv4, w.ipv6)
	}

	created := &eventpb.EndpointCreated{
		Ref: refEvent(w.Ref), Incarnation: m.nextIncarnation(), Node: m.Node,
		Labels: w.Labels, ServiceAccount: w.ServiceAccount, NamedPorts: portEvents(w.NamedPorts),
		Netns: w.Netns, NetnsId: w.netnsID, ContainerInterface: w.ContainerInterface, Mtu: w.MTU, BigTcp: w.BigTCP,
		PolicyAuditMode: w.AuditMode, ContainerId: w.Attachment.ContainerID, CniNetwork: w.Attachment.Network,
		WorkloadUid: w.WorkloadUID, Adopted: w.Adopt, Routed: w.Routed, Mac: mac[:], HostInterface: host,
		IngressBandwidth: w.IngressBandwidth, EgressBandwidth: w.EgressBandwidth, HostPorts: hostPortEvents(w.HostPorts),
	}
	withheld := m.withholdHostPorts(created)
	if old != nil {
		created.Incarnation = max(created.Incarnation, old.Incarnation+1)
	}
	for _, a := range []netip.Addr{w.ipv4, w.ipv6} {
		if a.IsValid() {
			created.Addresses = append(created.Addresses, a.AsSlice())
		}
	}

	spec := m.specOf(&fsm.Endpoint{
		HostInterface: created.HostInterface, ContainerInterface: w.ContainerInterface, Netns: w.Netns, MAC: mac, IPv4: w.ipv4, IPv6: w.ipv6,
		MTU: uint16(w.MTU), BigTCP: w.BigTCP, Adopted: w.Adopt, IngressBandwidth: w.IngressBandwidth, EgressBandwidth: w.EgressBandwidth,
	})
	ifindex, err := m.Links.EnsureInterface(ctx, spec)
	if err != nil {
		return withKind(ErrRefused, fmt.Errorf("endpoint %s: %w", w.Ref, err))
	}
	cleanup := context.WithoutCancel(ctx)
	undo(func() {
		if err := m.disconnect(cleanup, spec.HostName, w.Adopt); err != nil {
			m.Logger.Warn("cannot remove an incomplete interface", "interface", spec.HostName, "error", err)
		}
	})
	m.Bindings.set(spec.HostName, ifindex)
	undo(func() { m.Bindings.remove(spec.HostName) })

	rev, err := m.Facts.Append(ctx, actor, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: created}})
	if err != nil {
		return withKind(ErrRefused, err)
	}
	// The endpoint is in the log now. If a later step fails, nothing is undone: a repeated
	// Add or the next start completes it.
	undos = nil
	m.noteWithheld(w.Ref, withheld)
	if w.RecordOnly {
		return nil
	}
	return m.activate(ctx, w.Ref, rev, spec)
}

// nextIncarnation returns 1 more than the number of endpoints that this node has lost. So no earlier endpoint of the
// node had the same name and incarnation, by which the DNS proxy and the log know who has learned an address.
func (m *Manager) nextIncarnation() uint64 {
	view := m.View()
	n, ok := view.Node(m.Node)
	if !ok {
		return 1
	}
	return uint64(max(1, int64(n.NextEndpointID)-int64(len(m.addresses.local.Of(view)))))
}

// find describes the interface to adopt. It must not belong to another endpoint.
func (m *Manager) find(ctx context.Context, w checkedSpec) (datapath.InterfaceSpec, error) {
	found, err := m.Links.FindInterface(ctx, w.Netns, w.ContainerInterface)
	if err != nil {
		return found, err
	}
	if m.AdoptBehind != "" && found.Bridge != m.AdoptBehind {
		return found, withKind(ErrOtherBridge, fmt.Errorf("interface %s is not behind %s, the bridge that flannel-master-device names", found.HostName, m.AdoptBehind))
	}
	for _, f := range []struct {
		addr netip.Addr
		on   netip.Prefix
		flag string
	}{{found.IPv4, m.IPv4Range, "enable-ipv4"}, {found.IPv6, m.IPv6Range, "enable-ipv6"}} {
		if f.addr.IsValid() && !f.on.IsValid() {
			return found, fmt.Errorf("it has address %s, which would lose its connections, because the agent runs with --%s=false", f.addr, f.flag)
		}
	}
	for _, e := range m.Local() {
		if e.HostInterface == found.HostName {
			return found, fmt.Errorf("its interface belongs to endpoint %s; release that one first", e.Ref)
		}
	}
	return found, nil
}

// disconnect removes an interface. If somebody else made it, it only removes our programs.
func (m *Manager) disconnect(ctx context.Context, host string, adopted bool) error {
	if adopted {
		return m.Links.ReleaseInterface(ctx, host)
	}
	return m.Links.RemoveInterface(ctx, host)
}

// reserveAddresses chooses the missing addresses of w, and reserves all of them.
func (m *Manager) reserveAddresses(ctx context.Context, w *checkedSpec) error {
	if m.ForeignAddresses != nil {
		holders, err := m.ForeignAddresses(ctx, w.Ref, w.Netns)
		if err != nil {
			return withKind(ErrIncomplete, err)
		}
		m.addresses.setForeign(holders)
	}
	pick := func(addr *netip.Addr, r netip.Prefix) error {
		switch {
		case !r.IsValid():
			return nil
		case addr.IsValid():
			return m.addresses.claim(*addr)
		}
		var err error
		*addr, err = m.takeFree(ctx, r)
		return err
	}
	if err := pick(&w.ipv4, m.IPv4Range); err != nil {
		return err
	}
	if err := pick(&w.ipv6, m.IPv6Range); err != nil {
		m.addresses.release(w.ipv4)
		return err
	}
	return nil
}

// takeFree reserves an address in the family of a range. If all are in use, the node gets one
// more range. The kernel knows that range before the address is used.
func (m *Manager) takeFree(ctx context.Context, first netip.Prefix) (netip.Addr, error) {
	addr, err := m.addresses.take(first)
	if !errors.Is(err, ErrNoAddress) || m.MoreAddresses == nil {
		return addr, err
	}
	m.growing.Lock()
	defer m.growing.Unlock()
	if addr, err = m.addresses.take(first); err == nil {
		return addr, nil // meanwhile another endpoint has requested the range
	}
	rev, more := m.MoreAddresses(ctx, first)
	if more == nil {
		more = m.Tables.Wait(ctx, rev)
	}
	if more != nil {
		return addr, fmt.Errorf("%w (the cluster gave no further range: %w)", err, more)
	}
	return m.addresses.take(first)
}

// waitInForce returns when a fact is in force in the kernel. rev is its revision, or 0 if the
// log does not have it yet.
func (m *Manager) waitInForce(ctx context.Context, rev log.Revision) error {
	if rev == 0 {
		return m.Tables.Resync(ctx)
	}
	return m.Tables.Wait(ctx, rev)
}

// UndoRefused disconnects an endpoint that was connected before the log had its event, and
// whose event the log then rejected. For other kinds of facts, the tables undo the change.
func (m *Manager) UndoRefused(ctx context.Context, e *eventpb.Event, reason error) {
	m.Logger.Error("the log rejected an event that was already in force on this node; it is undone", "error", reason)
	c := e.GetEndpointCreated()
	if c == nil {
		return
	}
	ref := fsm.EndpointRef{Namespace: c.Ref.GetNamespace(), Name: c.Ref.GetName()}
	defer m.lock(ref)()
	if now, ok := m.View().Endpoint(ref); ok && now.Node == m.Node {
		return // the interface belongs to another incarnation now
	}
	m.Bindings.remove(c.HostInterface)
	if err := m.disconnect(ctx, c.HostInterface, c.Adopted); err != nil {
		m.Logger.Warn("cannot remove the interface of a rejected endpoint; the next start removes it", "endpoint", ref, "interface", c.HostInterface, "error", err)
	}
}

// activate sets the interface up, after the kernel has the endpoint's rows.
func (m *Manager) activate(ctx context.Context, ref fsm.EndpointRef, rev log.Revision, spec datapath.InterfaceSpec) error {
	err := m.waitInForce(ctx, rev)
	if err == nil {
		err = m.Links.ActivateInterface(ctx, spec)
	}
	if err != nil {
		m.setState(ref, "not activated: "+err.Error())
		return withKind(ErrIncomplete, fmt.Errorf("endpoint %s: recorded at revision %d, but not connected; add it again: %w", ref, rev, err))
	}
	m.setState(ref, Ready)
	return m.recordInterface(ctx, ref)
}

// addAgain handles an Add of an existing endpoint. It repairs the interface, and applies new
// labels, ports and interface settings.
func (m *Manager) addAgain(ctx context.Context, actor string, old *fsm.Endpoint, w checkedSpec) error {
	if old.Adopted != w.Adopt || old.Routed != w.Routed {
		return withKind(ErrExists, fmt.Errorf("endpoint %s: exists with adopt %t and routed %t; delete it first", w.Ref, old.Adopted, old.Routed))
	}
	for _, a := range []struct{ want, have netip.Addr }{{w.ipv4, old.IPv4}, {w.ipv6, old.IPv6}} {
		if a.want.IsValid() && a.want != a.have {
			return withKind(ErrExists, fmt.Errorf("endpoint %s: exists with address %s, not %s; delete it first", w.Ref, a.have, a.want))
		}
	}
	if !slices.Equal(old.HostPorts, w.HostPorts) && w.Attachment == (Attachment{}) { // a runtime repeats its request
		return withKind(ErrExists, fmt.Errorf("endpoint %s: exists with host ports %v, not %v; delete it first", w.Ref, old.HostPorts, w.HostPorts))
	}
	rev := old.Revision
	if !maps.Equal(old.Labels, w.Labels) || old.ServiceAccount != w.ServiceAccount || !samePorts(old.NamedPorts, w.NamedPorts) ||
		uint32(old.MTU) != w.MTU || old.BigTCP != w.BigTCP || old.AuditMode != w.AuditMode ||
		old.IngressBandwidth != w.IngressBandwidth || old.EgressBandwidth != w.EgressBandwidth {
		update := updateOf(old)
		update.Labels, update.ServiceAccount, update.NamedPorts, update.Mtu, update.BigTcp = w.Labels, w.ServiceAccount, portEvents(w.NamedPorts), w.MTU, w.BigTCP
		update.PolicyAuditMode, update.IngressBandwidth, update.EgressBandwidth = w.AuditMode, w.IngressBandwidth, w.EgressBandwidth
		var err error
		if rev, err = m.update(ctx, actor, update); err != nil {
			return err
		}
	}
	now := *old
	now.Netns, now.MTU, now.BigTCP = w.Netns, uint16(w.MTU), w.BigTCP
	now.IngressBandwidth, now.EgressBandwidth = w.IngressBandwidth, w.EgressBandwidth
	spec := m.specOf(&now)
	ifindex, err := m.Links.EnsureInterface(ctx, spec)
	if err != nil {
		return withKind(ErrRefused, fmt.Errorf("endpoint %s: %w", w.Ref, err))
	}
	if m.Bindings.set(spec.HostName, ifindex) {
		if err := m.Tables.Resync(ctx); err != nil {
			return withKind(ErrIncomplete, err)
		}
	}
	return m.activate(ctx, w.Ref, rev, spec)
}

// specOf returns the settings of an endpoint's interface: those requested for it, or else
// the agent's.
func (m *Manager) specOf(ep *fsm.Endpoint) datapath.InterfaceSpec {
	if ep.Adopted {
		return datapath.InterfaceSpec{
			HostName: ep.HostInterface, ContainerName: ep.ContainerInterface, NetnsPath: ep.Netns, MAC: ep.MAC, IPv4: ep.IPv4, IPv6: ep.IPv6, Adopted: true,
		}
	}
	return datapath.InterfaceSpec{
		HostName: ep.HostInterface, ContainerName: ep.ContainerInterface, NetnsPath: ep.Netns, MAC: ep.MAC, IPv4: ep.IPv4, IPv6: ep.IPv6,
		Gateway4: workload.Gateway(m.IPv4Range), Gateway6: workload.Gateway(m.IPv6Range), MTU: m.MTU.of(int(ep.MTU)),
		BigTCP4: ep.BigTCP || m.IPv4BigTCP, BigTCP6: ep.BigTCP || m.IPv6BigTCP, IngressRate: ep.IngressBandwidth, EgressRate: ep.EgressBandwidth,
	}
}

// hostName returns the name of the host side. It is always the same for an endpoint, so
// that an incomplete interface can be found after a crash. It fits into the 15 bytes that
// the kernel allows.
func hostName(cluster, node string, ref fsm.EndpointRef) string {
	sum := sha256.Sum256([]byte(cluster + "\x00" + node + "\x00" + ref.Namespace + "\x00" + ref.Name))
	return datapath.HostPrefix + hex.EncodeToString(sum[:6])
}

// newMAC returns a random, locally administered unicast address.
func newMAC() (mac [6]byte) {
	rand.Read(mac[:]) // never fails
	mac[0] = mac[0]&^1 | 2
	return mac
}

func refEvent(r fsm.EndpointRef) *eventpb.EndpointRef {
	return &eventpb.EndpointRef{Namespace: r.Namespace, Name: r.Name}
}
