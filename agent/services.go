package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/agent/internal/hostnet"
	"github.com/varve-net/varve/agent/internal/nodeports"
	"github.com/varve-net/varve/agent/internal/probe"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/projections"
)

// attachInterval is how often the node tries again to attach programs. The kernel reports new interfaces and
// addresses at once.
const attachInterval = 10 * time.Second

// services attaches the programs for services when the first service appears. Without services, no process and no
// interface of the machine is affected.
type services struct {
	node   string
	spec   *dataplane.ServiceSpec // nil: another program serves services
	serve  func(dataplane.ServiceSpec) error
	view   func() fsm.View
	logger *slog.Logger
	probe  probe.Services

	changed    chan struct{}         // interfaces or addresses may have changed
	gone       chan []abi.BackendKey // has at most one element, with all removed backends that were not handled yet
	disconnect func([]abi.BackendKey) error

	guard func(dataplane.ServiceSpec) error // attaches the programs that enforce policies for the node itself

	mu       sync.Mutex
	self     *fsm.Node // the row of this node at the last attempt
	served   bool      // an earlier run has attached programs, which this one may have to remove
	serving  bool
	ports    nodeports.Range
	guarded  bool  // a policy selects the node itself
	guardErr error // the reason if these policies are not enforced at all interfaces
	err      error // the reason if some clients cannot reach services
}

func (n *node) newServices() (*services, error) {
	s := &services{node: n.Node, spec: n.Services, serve: n.kernel.ServeServices, guard: n.kernel.AttachHostPolicy, view: n.log.View, logger: n.Logger, gone: make(chan []abi.BackendKey, 1), disconnect: n.disconnect}
	s.changed = make(chan struct{}, 1)
	n.onRun(func(ctx context.Context) error { return hostnet.Watch(ctx, endpoint.HostPrefix, s.changed) })
	if s.spec == nil {
		return s, n.kernel.StopServices()
	}
	s.probe.Tables, s.probe.Translated, s.probe.Logger = func() *projections.Tables { return n.projector.Current() }, n.kernel.ServesOwnSockets, n.Logger
	n.onRunNoError(s.probe.Run)
	var err error
	s.served, err = n.kernel.Serves()
	return s, err
}

// follow attaches the programs for services and for the node's own policies when the tables in force first need them.
func (s *services) follow(t *projections.Tables) {
	s.mu.Lock()
	defer s.mu.Unlock()
	self, _ := s.view().Node(s.node)
	if s.self != nil && self != nil && self.Revision != s.self.Revision {
		select {
		case s.changed <- struct{}{}:
		default:
		}
	}
	s.self = self
	wider := s.spec != nil && s.ports.Follow(s.view())
	if s.spec != nil && !s.serving && (s.served || s.spec.Masquerade || projections.FrontendMap.In(t).Len() > 0) || s.serving && wider {
		s.attach()
	}
	_, selected := t.Endpoints.Get(projections.EndpointKey{ID: projections.HostID})
	if selected && !s.guarded {
		s.guardHost()
	}
	s.guarded = selected
}

// guardHost updates the programs that enforce policies for the node itself.
func (s *services) guardHost() {
	var spec dataplane.ServiceSpec
	if s.spec != nil {
		spec.Devices = s.spec.Devices
	}
	s.complete(&spec)
	before := s.guardErr
	if s.guardErr = s.guard(spec); s.guardErr != nil && before == nil {
		s.logger.Error("policies for this node are not enforced at all interfaces", "error", s.guardErr)
	}
}

// complete fills in addresses from the log and the node.
func (s *services) complete(spec *dataplane.ServiceSpec) {
	spec.HostPrefix = endpoint.HostPrefix
	if self, ok := s.view().Node(s.node); ok {
		spec.Addresses = slices.Concat(self.TunnelAddresses, self.Addresses) // the first ones are the source at a link without an address
	}
}

// checkHost checks that policies for the node itself are enforced.
func (s *services) checkHost() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.guarded {
		return "no policy selects this node", nil
	}
	return "policies for this node are enforced at its interfaces to other machines", s.guardErr
}

// attach attaches the programs for services at the node's current interfaces and addresses.
func (s *services) attach() {
	spec := *s.spec
	s.complete(&spec)
	before := s.err
	// The kernel is asked, so that node ports follow an address also while the log takes no events.
	local, err := hostnet.Addresses()
	spec.LocalAddresses, spec.FirstNodePort, spec.LastNodePort = local, s.ports.First, s.ports.Last
	s.serving, s.err = true, errors.Join(err, s.serve(spec))
	switch {
	case s.err != nil && (before == nil || before.Error() != s.err.Error()):
		s.logger.Error("some clients cannot reach services", "error", s.err)
	case s.err == nil && before != nil:
		s.logger.Info("all clients can reach services")
	}
}

// check checks that all clients can reach services.
func (s *services) check() (string, error) {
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
func (n *node) checkMasquerade(context.Context) (string, error) {
	on, err := n.kernel.Masquerading()
	if on {
		return "by BPF", nil
	}
	if err == nil {
		_, err = n.services.check()
	}
	if err != nil {
		return "", fmt.Errorf("nftables masquerades, since BPF cannot: %w", err)
	}
	return "by nftables, until the programs are in place", nil
}

// run updates the attached programs when interfaces or addresses change, and ends connections to removed backends. Ending them is slow
// on a node with many containers, so the projector does not do it.
func (s *services) run(ctx context.Context) {
	t := time.NewTicker(attachInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case gone := <-s.gone:
			if err := s.disconnect(gone); err != nil {
				s.logger.Warn("some connections to removed backends could not be ended", "error", err)
			}
		case <-t.C:
			s.update()
		case <-s.changed:
			s.update()
		}
	}
}

// update attaches the programs in use at the node's current interfaces and addresses.
func (s *services) update() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.guarded {
		s.guardHost()
	}
	if s.serving {
		s.attach()
	}
}

// clean removes rows from the kernel that a round no longer needs.
func (n *node) clean() error {
	if err := n.kernel.Clean(); err != nil {
		return err
	}
	// Add the backends of earlier rounds that were not handled yet.
	gone, err := n.kernel.GoneBackends()
	select {
	case before := <-n.services.gone:
		gone = append(before, gone...)
	default:
	}
	if len(gone) > 0 {
		n.services.gone <- gone // never blocks, because nobody else sends
	}
	return err
}

// disconnect ends the connections of sockets to removed backends.
func (n *node) disconnect(gone []abi.BackendKey) error {
	var containers []string
	for e := range n.facts.State().Endpoints() {
		if e.Node == n.Node && e.Netns != "" {
			containers = append(containers, e.Netns)
		}
	}
	return n.kernel.Disconnect(gone, containers)
}
