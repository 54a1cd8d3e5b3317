//go:build linux

package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/hostnet"
	"github.com/varve-net/varve/internal/kit/probe"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// The code in services*.go attaches the programs for services when the first service appears, and those for the node's own
// policies when the first one selects it. Until then, no process and no interface of the machine is affected.

const (
	// attachInterval is how often the node tries again to attach programs. The kernel reports new interfaces and
	// addresses at once.
	attachInterval = 10 * time.Second
	// rowsPerInterval is how many routes to other nodes and frontends a try may read for each interval, unless the last has failed.
	rowsPerInterval = 1000
)

// BalancerConfig says how a node serves services.
type BalancerConfig struct {
	Node string
	// Spec is nil if another program serves services. Then only packets of containers are translated.
	Spec   *dataplane.ServiceSpec
	Kernel BalancerKernel
	// LBMode is the mode that the node is configured for.
	LBMode string
	// View returns the log's state. State returns it with the events of this node that still wait for the log.
	View, State func() fsm.View
	// Tables returns the tables in force.
	Tables func() *projections.Tables
	// Attached, if not nil, is called when the interfaces that serve services may have changed. It must not block.
	Attached func()
	Logger   *slog.Logger
}

// BalancerKernel has the methods of [dataplane.Dataplane] for services.
type BalancerKernel interface {
	ServeServices(dataplane.ServiceSpec) error
	Serves() (bool, error)
	ServesOwnSockets() bool
	CheckCgroup(root string, netns []string) error
	Masquerading() (bool, error)
	AttachHostPolicy(dataplane.ServiceSpec) error
	GuardNewInterfaces() error
	SetServiceAddresses(map[netip.Addr]bool) error
	ChangeServiceAddresses(some map[netip.Addr]bool, gone []netip.Addr) error
	SetEntry(datapath.Entry) error
	SetContainers(namespaces map[int]string) error
	DisconnectEarlySockets() error
	GoneBackends() ([]abi.BackendKey, error)
	Disconnect(gone []abi.BackendKey, containers []string) error
}

var _ interface {
	component.Starter
	component.Follower
	component.Cleaner
	component.Checker
} = (*Balancer)(nil)

// Balancer is the part.
type Balancer struct {
	BalancerConfig
	probe probe.Services
	local *workload.Local

	changed chan struct{}         // interfaces or addresses may have changed
	moved   chan struct{}         // the frontends, the nodes or the announcements have changed
	swapped chan struct{}         // the backends have changed
	gone    chan []abi.BackendKey // has at most one element, with all removed backends that were not handled yet

	written fsm.View // by followAddresses, which alone uses it

	mu       sync.Mutex
	self     *fsm.Node // the row of this node at the last attempt
	served   bool      // an earlier run has attached programs, which this one may have to remove
	serving  bool
	ports    nodePortRange
	guarded  bool  // a policy selects the node itself
	guardErr error // the reason if these policies are not enforced at all interfaces
	err      error // the reason if some clients cannot reach services

	followed   bool // Follow has run
	inForce    fsm.View
	containers map[int]string    // their network namespaces, by interface number
	host       abi.EndpointValue // the node's own row in force; zero: no policy selects it
	frontends  log.Hash          // their digest
	backends   log.Hash          // the same
	rows       int               // frontends and ranges of other nodes
	refuseErr  error             // from followAddresses
}

// NewBalancer returns a part that has attached nothing yet.
func NewBalancer(c BalancerConfig) *Balancer {
	s := &Balancer{
		BalancerConfig: c,
		local:          workload.NewLocal(c.Node),
		changed:        make(chan struct{}, 1),
		moved:          make(chan struct{}, 1),
		swapped:        make(chan struct{}, 1),
		gone:           make(chan []abi.BackendKey, 1),
	}
	s.probe.Tables, s.probe.Translated, s.probe.Logger = c.Tables, c.Kernel.ServesOwnSockets, c.Logger
	return s
}

// Start finds or removes what an earlier agent has attached.
func (s *Balancer) Start(context.Context) (err error) {
	if s.Spec == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.ports.Follow(s.View())
		s.attach()
		return s.err
	}
	s.served, err = s.Kernel.Serves()
	return err
}

// Run implements [component.Component].
func (s *Balancer) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return hostnet.Watch(ctx, datapath.HostPrefix, s.changed) })
	if s.Spec != nil {
		g.Go(func() error { s.probe.Run(ctx); return nil })
	}
	s.run(ctx)
	return g.Wait()
}

// Checks implements [component.Checker].
func (s *Balancer) Checks() []component.Check {
	all := []component.Check{{Name: "host", Run: s.checkHost}}
	if s.Spec == nil {
		return append(all, component.Check{Name: "services", Run: s.checkBeside})
	}
	all = append(all, component.Check{Name: "services", Run: func(context.Context) (string, error) {
		if err := s.View().CheckServiceAddresses(); err != nil {
			return "", err
		}
		s.mu.Lock()
		err := s.refuseErr
		s.mu.Unlock()
		if err != nil {
			return "", fmt.Errorf("clients that cannot be served may get no error: %w", err)
		}
		text, err := s.check()
		if vip.IsDirectMode(s.LBMode) && !s.View().Corrected(fsm.CorrectionDirectServerReturn) {
			text += "; bpf-lb-mode=" + s.LBMode + " waits until all nodes are upgraded"
		}
		return text + s.idleSockets(), err
	}})
	if s.Spec.Masquerade {
		all = append(all, component.Check{Name: "masquerade", Run: s.checkMasquerade})
	}
	return all
}

// checkBeside checks that containers reach services while another program serves all other clients.
func (s *Balancer) checkBeside(context.Context) (string, error) {
	return "varve serves containers, and leaves other clients to kube-proxy", s.Err()
}

// idleSockets says so if the programs at the socket do not see the containers. Their packets are then translated.
func (s *Balancer) idleSockets() string {
	s.mu.Lock()
	serving := s.serving
	s.mu.Unlock()
	if !serving || !s.Spec.Sockets {
		return ""
	}
	var namespaces []string
	for _, e := range s.local.Of(s.View()) {
		namespaces = append(namespaces, e.Netns)
	}
	if err := s.Kernel.CheckCgroup(s.Spec.CgroupRoot, namespaces); err != nil {
		return "; --bpf-lb-sock cannot act: " + err.Error()
	}
	return ""
}

// Err returns why some clients cannot reach services, or nil.
func (s *Balancer) Err() error {
	_, err := s.check()
	return err
}

// Follow attaches the programs for services and for the node's own policies when the tables in force first need them.
func (s *Balancer) Follow(_ context.Context, now component.Enforced) {
	t := now.Tables
	s.mu.Lock()
	defer s.mu.Unlock()
	self, _ := s.View().Node(s.Node)
	if s.self != nil && self != nil && self.Revision != s.self.Revision {
		timing.Wake(s.changed)
	}
	s.self = self
	wider := s.ports.Follow(s.View())
	hasFrontends := projections.FrontendMap.In(t).Len() > 0
	hasSpec := s.Spec != nil
	needed := hasSpec && (s.served || s.Spec.Masquerade || hasFrontends)
	if (!s.serving && needed) || (s.serving && wider) {
		s.attach()
	}
	s.containers = map[int]string{}
	for _, e := range s.local.Of(now.View) {
		ifindex, connected := now.Interfaces[e.ID]
		if connected && e.Netns != "" {
			s.containers[ifindex] = e.Netns
		}
	}
	if err := s.Kernel.SetContainers(s.containers); err != nil {
		timing.Wake(s.moved) // followAddresses tries again, and reports it
	}
	before, first := s.inForce, !s.followed
	s.inForce, s.followed = now.View, true
	s.rows = projections.FrontendMap.In(t).Len() + projections.TunnelMap.In(t).Len()
	if digest := projections.FrontendMap.In(t).Digest(); digest != s.frontends || (s.serving && entryMayDiffer(before, now.View)) {
		s.frontends = digest
		timing.Wake(s.moved)
	}
	digest := projections.BackendMap.In(t).Digest()
	if digest != s.backends {
		s.backends = digest
		timing.Wake(s.swapped)
	}
	var host abi.EndpointValue
	row, selected := t.Endpoints.Get(projections.EndpointKey{ID: projections.HostID})
	if selected {
		host = row.Value
	}
	if selected && !s.guarded {
		s.guardHost()
	} else if host != s.host || first {
		if err := s.Kernel.GuardNewInterfaces(); err != nil {
			s.Logger.Error("the rules for new interfaces do not follow the policies for this node", "error", err)
		}
	}
	s.guarded, s.host = selected, host
}

// guardHost updates the programs that enforce policies for the node itself.
func (s *Balancer) guardHost() {
	var spec dataplane.ServiceSpec
	if s.Spec != nil {
		spec.Devices = s.Spec.Devices
	}
	s.complete(&spec)
	before := s.guardErr
	s.guardErr = s.Kernel.AttachHostPolicy(spec)
	if s.guardErr != nil && before == nil {
		s.Logger.Error("policies for this node are not enforced at all interfaces", "error", s.guardErr)
	}
}

// complete fills in addresses from the log and the node.
func (s *Balancer) complete(spec *dataplane.ServiceSpec) {
	spec.HostPrefix = datapath.HostPrefix
	if self, ok := s.View().Node(s.Node); ok {
		spec.Addresses = slices.Concat(self.TunnelAddresses, self.Addresses) // the first ones are the source at a link without an address
	}
}

// checkHost checks that policies for the node itself are enforced.
func (s *Balancer) checkHost(context.Context) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.guarded {
		return "no policy selects this node", nil
	}
	return "policies for this node are enforced at its interfaces", s.guardErr
}

// attach attaches the programs for services at the node's current interfaces and addresses.
func (s *Balancer) attach() {
	spec := dataplane.ServiceSpec{Beside: true}
	if s.Spec != nil {
		spec = *s.Spec
	}
	s.complete(&spec)
	before := s.err
	// The kernel is asked, so that node ports follow an address also while the log takes no events.
	local, err := hostnet.Addresses()
	spec.LocalAddresses, spec.FirstNodePort, spec.LastNodePort = local, s.ports.First, s.ports.Last
	s.serving, s.err = true, errors.Join(err, s.Kernel.ServeServices(spec))
	if s.Attached != nil {
		s.Attached()
	}
	switch {
	case s.err != nil && (before == nil || before.Error() != s.err.Error()):
		s.Logger.Error("some clients cannot reach services", "error", s.err)
	case s.err == nil && before != nil:
		s.Logger.Info("all clients can reach services")
	}
}

// check checks that all clients can reach services.
func (s *Balancer) check() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.serving {
		return "there are no services", nil
	}
	if s.err != nil {
		return "", fmt.Errorf("some clients cannot reach services: %w", s.err)
	}
	switch passed, err := s.probe.Check(); {
	case err != nil:
		return "", err
	case passed:
		return "all clients reach them, and so do probes", nil
	}
	return "all clients reach them", nil
}

// checkMasquerade returns whether BPF programs or nftables masquerade packets that leave the cluster.
func (s *Balancer) checkMasquerade(context.Context) (string, error) {
	on, err := s.Kernel.Masquerading()
	if on {
		return "by BPF", nil
	}
	if err == nil {
		_, err = s.check()
	}
	if err != nil {
		return "", fmt.Errorf("nftables masquerades, since BPF cannot: %w", err)
	}
	return "by nftables, until the programs are in place", nil
}

// run updates the attached programs when interfaces or addresses change, and ends connections to removed backends. Ending them is slow
// on a node with many containers, so a round does not do it.
func (s *Balancer) run(ctx context.Context) {
	t := time.NewTicker(attachInterval)
	defer t.Stop()
	for ticks := 0; ; {
		select {
		case <-ctx.Done():
			return
		case gone := <-s.gone:
			if err := s.disconnect(gone); err != nil {
				s.Logger.Warn("some connections to removed backends could not be ended", "error", err)
			}
		case <-t.C:
			ticks++
			if s.isDue(ticks) {
				ticks = 0
				s.update()
				s.followAddresses(true)
			}
		case <-s.changed:
			s.update()
			s.followAddresses(true)
		case <-s.moved:
			s.followAddresses(false)
		case <-s.swapped:
			if err := s.Kernel.DisconnectEarlySockets(); err != nil {
				timing.Wake(s.moved) // followAddresses tries again, and reports it
			}
		}
	}
}

// isDue reports whether the next try is due after some intervals.
func (s *Balancer) isDue(intervals int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return intervals*rowsPerInterval > s.rows || errors.Join(s.err, s.guardErr, s.refuseErr) != nil
}

// update attaches the programs in use at the node's current interfaces and addresses.
func (s *Balancer) update() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.guarded {
		s.guardHost()
	}
	if s.serving {
		s.attach()
	}
}

// Clean notes the backends that a round has removed, so that Run ends their connections.
func (s *Balancer) Clean() error {
	// Add the backends of earlier rounds that were not handled yet.
	gone, err := s.Kernel.GoneBackends()
	select {
	case before := <-s.gone:
		gone = append(before, gone...)
	default:
	}
	if len(gone) > 0 {
		s.gone <- gone // never blocks, because nobody else sends
	}
	return err
}

// disconnect ends the connections of sockets to removed backends.
func (s *Balancer) disconnect(gone []abi.BackendKey) error {
	var containers []string
	for _, e := range s.local.Of(s.State()) {
		if e.Netns != "" {
			containers = append(containers, e.Netns)
		}
	}
	return s.Kernel.Disconnect(gone, containers)
}
