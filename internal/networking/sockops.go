//go:build linux

package networking

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// This file lets TCP data between containers of this node go directly from socket to socket, if both have this
// setting.

// judgeInterval is how often those new processes are checked that the BPF programs could not read. Until a process is
// checked, no data is sent directly to its sockets. It is also the longest time for which a receiver overlooks data.
const judgeInterval = 500 * time.Millisecond

// SockopsConfig says which containers are accelerated, and how.
type SockopsConfig struct {
	Node string
	// Enabled holds for endpoints without their own setting.
	Enabled bool
	// IPVLAN says that containers have IPVLAN slaves, which cannot be accelerated.
	IPVLAN     bool
	CgroupRoot string
	Kernel     interface {
		Accelerate(containers []dataplane.AcceleratedContainer, cgroupRoot string) error
		Acceleration() (datapath.Acceleration, error)
		CheckCgroup(root string, netns []string) error
		ClassifyExecutables() error
		WakeReceivers() error
		PathsTaken() ([abi.PathMax]abi.CounterValue, error)
	}
	Logger *slog.Logger
}

// NewSockops returns the part.
func NewSockops(c SockopsConfig) component.Component {
	return &sockOps{SockopsConfig: c, local: workload.NewLocal(c.Node)}
}

var _ interface {
	component.Follower
	component.Checker
} = (*sockOps)(nil)

type sockOps struct {
	SockopsConfig
	local *workload.Local

	mu         sync.Mutex
	namespaces []string // of the accelerated containers
	limited    int      // containers that have the setting, but also a bandwidth limit
	err        error    // the reason if some containers are not accelerated
}

func (s *sockOps) accelerate(c []dataplane.AcceleratedContainer) error {
	if s.IPVLAN && len(c) > 0 {
		return errors.New("not possible with --datapath-mode ipvlan")
	}
	return s.Kernel.Accelerate(c, s.CgroupRoot)
}

func (s *sockOps) Follow(_ context.Context, now component.Enforced) {
	var containers []dataplane.AcceleratedContainer
	var namespaces []string
	limited := 0
	for _, e := range s.local.Of(now.View) {
		ifindex, ok := now.Interfaces[e.ID]
		offByDefault := e.SockOps == eventpb.SockOps_SOCK_OPS_AS_NODE && !s.Enabled
		if !ok || e.SockOps == eventpb.SockOps_SOCK_OPS_DISABLED || offByDefault {
			continue
		}
		if e.IngressBandwidth|e.EgressBandwidth != 0 {
			limited++
			continue
		}
		namespaces = append(namespaces, e.Netns)
		containers = append(containers, dataplane.AcceleratedContainer{
			Netns:   e.Netns,
			Ifindex: ifindex,
			Always:  e.SockOps == eventpb.SockOps_SOCK_OPS_ALWAYS,
		})
	}
	err := s.accelerate(containers)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && (s.err == nil || s.err.Error() != err.Error()) {
		s.Logger.Error("some containers cannot send data from socket to socket", "error", err)
	}
	s.namespaces, s.limited, s.err = namespaces, limited, err
}

// Run probes the kernel, and then checks new processes and wakes receivers until ctx ends.
func (s *sockOps) Run(ctx context.Context) error {
	if s.Enabled {
		a, _ := s.Kernel.Acceleration() // check reports the error
		s.Logger.Info("probed which receivers this kernel cannot serve from socket to socket",
			"splice", a.Splice, "blocking", a.Blocking, "fionread", a.FIONREAD)
	}
	for timing.Tick(ctx, judgeInterval) {
		if err := s.Kernel.WakeReceivers(); err != nil {
			s.Logger.Warn("some slow receivers could not be woken, so they may overlook data", "error", err)
		}
		if err := s.Kernel.ClassifyExecutables(); err != nil {
			s.Logger.Warn("some processes could not be checked, so no data is sent directly to their sockets", "error", err)
		}
	}
	return nil
}

func (s *sockOps) Checks() []component.Check {
	return []component.Check{{Name: "sockops", Run: s.check}}
}

// slowPathReasons has the reasons why messages went through the network stack.
var slowPathReasons = [abi.PathMax]string{
	abi.PathAlone:   "the other end is closed or not accelerated",
	abi.PathPolicy:  "policy denies it or has changed",
	abi.PathSplices: "the receiver's program can call splice",
	abi.PathBlocks:  "the receiver's socket blocks",
	abi.PathFull:    "the receiver is slow",
	abi.PathUnread:  "the receiver has not read earlier data",
}

// check returns how much data went from socket to socket, and how much through the network stack.
func (s *sockOps) check(context.Context) (string, error) {
	s.mu.Lock()
	namespaces, limited, err := s.namespaces, s.limited, s.err
	s.mu.Unlock()
	if err == nil && len(namespaces) > 0 {
		err = s.Kernel.CheckCgroup(s.CgroupRoot, namespaces)
	}
	if err != nil {
		return "", fmt.Errorf("some containers cannot send data from socket to socket: %w", err)
	}
	if len(namespaces)+limited == 0 {
		return "no container has this setting", nil
	}
	paths, err := s.Kernel.PathsTaken()
	a, unread := s.Kernel.Acceleration()
	if err := errors.Join(err, unread); err != nil {
		return "", errors.Join(errors.New("the counters cannot be read"), err)
	}
	var ordinary uint64
	var why []string
	for path, words := range slowPathReasons {
		if c := paths[path]; words != "" && c.Bytes > 0 {
			ordinary += c.Bytes
			why = append(why, fmt.Sprintf("%s: %s", words, bytesText(c.Bytes)))
		}
	}
	text := fmt.Sprintf("containers: %d; from socket to socket: %s; through the network stack: %s",
		len(namespaces), bytesText(paths[abi.PathSocket].Bytes), bytesText(ordinary))
	if len(why) > 0 {
		text += " (" + strings.Join(why, ", ") + ")"
	}
	return strings.Join(append([]string{text}, exclusions(a, limited)...), "; "), nil
}

// exclusions says for whom the setting cannot act, and what helps.
func exclusions(a datapath.Acceleration, limited int) (all []string) {
	const remedy = "SockOps=Always includes them, if they never"
	if limited > 0 {
		all = append(all, fmt.Sprintf("cannot act for %d containers with a bandwidth limit (remove the limit)", limited))
	}
	if a.Splice != nil && a.SpliceSockets > 0 {
		all = append(all, fmt.Sprintf("cannot act for %d sockets of programs that can call splice, "+
			"such as those in Go (in this kernel, %v; %s call it)", a.SpliceSockets, a.Splice, remedy))
	}
	if a.Blocking != nil && a.BlockingSockets > 0 {
		all = append(all, fmt.Sprintf("cannot act for %d sockets that block (in this kernel, %v; %s use signals or MSG_WAITALL)",
			a.BlockingSockets, a.Blocking, remedy))
	}
	if a.FIONREAD != nil && a.CountingPrograms > 0 {
		all = append(all, fmt.Sprintf("cannot act for data to %d programs with epoll and ioctl, such as nginx (in this kernel, %v; "+
			"update the kernel, or %s use it)", a.CountingPrograms, a.FIONREAD, remedy))
	}
	if a.Splice != nil && a.UnreadPrograms > 0 {
		all = append(all,
			fmt.Sprintf("cannot act for %d programs that could not be read (start them again; %s call splice)", a.UnreadPrograms, remedy))
	}
	return all
}

func bytesText(n uint64) string {
	for _, unit := range []string{"B", "KiB", "MiB"} {
		if n < 10<<10 {
			return fmt.Sprintf("%d %s", n, unit)
		}
		n >>= 10
	}
	return fmt.Sprintf("%d GiB", n)
}
