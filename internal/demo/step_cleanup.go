//go:build linux

package demo

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/vishvananda/netlink"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/timing"
)

// describeKept prints how to use what --keep has left running.
func (s *run) describeKept() {
	s.out.section("Left running, because of --keep")
	s.out.printf("   agent's log   %s\n   CLI           %s --socket %s status --verify\n", s.logFile(), s.self, s.socket())
	for _, ns := range s.namespaces {
		s.out.printf("   %-13s nsenter --net=%s\n", strings.TrimPrefix(ns.Name(), s.id+"-"), ns.Path())
	}
	if s.agent != nil {
		s.out.note("To end it: kill %d, then unmount and remove %s and the namespaces above.", s.agent.cmd.Process.Pid, s.dir)
	}
}

// stepCleanUp removes everything that the demo made, and checks that nothing is left. If the self-test did not
// fail before (err is nil), it also checks that deleting endpoints leaves nothing on the node.
func (s *run) stepCleanUp(err error) {
	whole := err == nil
	if s.out.compact {
		s.out.printf("\n")
	} else {
		s.out.section("Cleaning up")
	}
	if whole && s.opts.SelfTest && s.node != nil {
		s.deleteEndpoints()
	}
	if s.agent != nil {
		err := s.agent.stop()
		if whole && (s.opts.SelfTest || err != nil) {
			s.check(err == nil, "the agent stopped after SIGTERM%s", errSuffix(err))
		}
	}
	if !whole && !errors.Is(err, errStopped) || len(s.failed()) > 0 {
		if err := s.saveLog(); err != nil {
			s.out.note("the agent's log could not be saved: %v", err)
		}
	}
	err = s.undoAll()
	left := s.leftovers()
	s.check(err == nil && len(left) == 0, "no namespace, mount, pin, process or file of this demo is left%s%s", errSuffix(err), listSuffix(left))
}

// deleteEndpoints deletes all endpoints, and checks that their interfaces and programs are gone.
func (s *run) deleteEndpoints() {
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	for _, a := range s.actors {
		namespace, name, ok := strings.Cut(a.ref, "/")
		if !ok {
			continue
		}
		if _, err := s.client.Endpoints.Delete(ctx, connect.NewRequest(&varvev1.DeleteEndpointRequest{Namespace: namespace, Name: name})); err != nil {
			s.check(false, "endpoint delete %s: %v", a.ref, err)
		}
	}
	extra, err := s.extraInterfaces()
	pins, globErr := filepath.Glob(filepath.Join(s.dir, "bpf", "*", "links", "*"))
	// The agent removes its interface for probes a few seconds after the last container that used a proxy.
	for err == nil && len(extra) == 1 && strings.HasPrefix(extra[0], "vvprobe") && timing.Sleep(ctx, 100*time.Millisecond) {
		extra, err = s.extraInterfaces()
	}
	s.check(err == nil && globErr == nil && len(extra) == 0 && len(pins) == 0,
		"endpoints deleted: no interface and no pinned program is left%s%s%s", errSuffix(err), listSuffix(extra), listSuffix(pins))
}

// extraInterfaces returns the sorted names of the node's interfaces that the demo has not made itself.
func (s *run) extraInterfaces() (names []string, err error) {
	err = s.node.Do(func() error {
		return inNamespace(func(h *netlink.Handle) error {
			links, err := h.LinkList()
			for _, l := range links {
				names = append(names, l.Attrs().Name)
			}
			return err
		})
	})
	slices.Sort(names)
	return slices.DeleteFunc(names, func(n string) bool { return n == "lo" || n == "uplink" }), err
}

func listSuffix(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return ": " + strings.Join(names, ", ")
}
