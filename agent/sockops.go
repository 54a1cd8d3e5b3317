package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/endpoint"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// judgeInterval is how often new processes are checked. Until a process is checked, no data is sent directly to its
// sockets.
const judgeInterval = 500 * time.Millisecond

// sockOps lets TCP data between containers of this node go directly from socket to socket, if both have this
// setting.
type sockOps struct {
	enabled    bool // for endpoints without their own setting
	local      *endpoint.Local
	accelerate func([]dataplane.AcceleratedContainer) error
	judge      func() error
	paths      func() ([abi.PathMax]abi.CounterValue, error)
	logger     *slog.Logger

	mu         sync.Mutex
	containers int
	err        error // the reason if some containers are not accelerated
}

func (n *node) newSockOps() *sockOps {
	return &sockOps{
		enabled: n.SockOps, local: endpoint.NewLocal(n.Node),
		accelerate: func(c []dataplane.AcceleratedContainer) error {
			if n.IPVLANMaster != "" && len(c) > 0 {
				return errors.New("not possible with --datapath-mode ipvlan")
			}
			return n.kernel.Accelerate(c, n.CgroupRoot)
		},
		judge: n.kernel.ClassifyExecutables, paths: n.kernel.PathsTaken, logger: n.Logger,
	}
}

// follow is called with the state in force, and the interface numbers of the node's endpoints.
func (s *sockOps) follow(view fsm.View, interfaces map[uint32]int) {
	var containers []dataplane.AcceleratedContainer
	for _, e := range s.local.Of(view) {
		ifindex, ok := interfaces[e.ID]
		if !ok || e.IngressBandwidth|e.EgressBandwidth != 0 || e.SockOps == eventpb.SockOps_SOCK_OPS_DISABLED || e.SockOps == eventpb.SockOps_SOCK_OPS_AS_NODE && !s.enabled {
			continue
		}
		containers = append(containers, dataplane.AcceleratedContainer{Netns: e.Netns, Ifindex: ifindex, Always: e.SockOps == eventpb.SockOps_SOCK_OPS_ALWAYS})
	}
	err := s.accelerate(containers)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && (s.err == nil || s.err.Error() != err.Error()) {
		s.logger.Error("some containers cannot send data from socket to socket", "error", err)
	}
	s.containers, s.err = len(containers), err
}

// run checks new processes until ctx ends.
func (s *sockOps) run(ctx context.Context) {
	for timing.Sleep(ctx, judgeInterval) {
		if err := s.judge(); err != nil {
			s.logger.Warn("some processes could not be checked, so no data is sent directly to their sockets", "error", err)
		}
	}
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
	containers, err := s.containers, s.err
	s.mu.Unlock()
	if err != nil {
		return "", fmt.Errorf("some containers cannot send data from socket to socket: %w", err)
	}
	if containers == 0 {
		return "no container has this setting", nil
	}
	paths, err := s.paths()
	if err != nil {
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
	text := fmt.Sprintf("containers: %d; from socket to socket: %s; through the network stack: %s", containers, bytesText(paths[abi.PathSocket].Bytes), bytesText(ordinary))
	if len(why) > 0 {
		text += " (" + strings.Join(why, ", ") + ")"
	}
	return text, nil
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
