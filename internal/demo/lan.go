//go:build linux

package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/netns"
)

// This file runs agents as the machines of a cluster, each in its own network namespace. All
// namespaces are connected to one switch.

// LANCluster has a switch and the machines connected to it.
type LANCluster struct {
	// Settings is the configuration file of each agent, with one setting on each line. A machine with a binary of its
	// own gets those that its binary knows.
	Settings string
	// Env has more variables for the environment of each agent, as NAME=VALUE.
	Env []string

	binary   string
	dir      string
	id       string // prefix for the names of namespaces
	hub      *netns.NS
	machines []*LANMachine
}

// LANBridge is the name of the switch's interface.
const LANBridge = "switch"

// NewLAN makes a switch without machines. dir is for the files of all machines.
func NewLAN(binary, dir, id string) (*LANCluster, error) {
	hub, err := netns.New(id + "-switch")
	if err != nil {
		return nil, err
	}
	c := &LANCluster{binary: binary, dir: dir, id: id, hub: hub}
	err = hub.Do(func() error {
		return netlinkDo(func(h *netlink.Handle) error {
			b := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: LANBridge}}
			if err := h.LinkAdd(b); err != nil {
				return err
			}
			return h.LinkSetUp(b)
		})
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("switch: %w", err), hub.Close())
	}
	return c, nil
}

// Close ends all agents and removes all namespaces.
func (c *LANCluster) Close() error {
	var errs []error
	for _, m := range c.machines {
		if m.Agent != nil {
			m.Agent.Kill()
		}
		errs = append(errs, m.end())
	}
	return errors.Join(append(errs, c.hub.Close())...)
}

// Switch returns the network namespace of the switch.
func (c *LANCluster) Switch() *netns.NS { return c.hub }

// Spaces returns all network namespaces of the cluster.
func (c *LANCluster) Spaces() []*netns.NS {
	all := []*netns.NS{c.hub}
	for _, m := range c.machines {
		all = append(all, m.NS)
	}
	return all
}

// LANMachine is a machine on which an agent can run.
type LANMachine struct {
	Name   string
	Binary string // the varve that runs here, if it is not that of the cluster
	Addr   netip.Addr
	NS     *netns.NS
	Dir    string
	Client *api.Client
	Agent  *netns.Process // the current process, or the last one

	cluster *LANCluster
	number  int
	mac     []byte   // of the uplink
	args    []string // arguments of the last start
}

// Add makes a machine and connects it to the switch.
func (c *LANCluster) Add(name string) (*LANMachine, error) {
	number := len(c.machines) + 1
	m := &LANMachine{
		Name: name, Addr: netip.AddrFrom4([4]byte{192, 0, 2, byte(number)}), Dir: filepath.Join(c.dir, name), cluster: c, number: number,
	}
	if err := os.MkdirAll(m.Dir, 0o755); err != nil {
		return nil, err
	}
	var err error
	if m.NS, err = netns.New(c.id + "-" + name); err != nil {
		return nil, err
	}
	c.machines = append(c.machines, m)
	return m, m.connect()
}

// Reboot kills the machine's processes, and gives it a new network namespace without pins. Its files and addresses
// stay. It does not start the agent.
func (m *LANMachine) Reboot() error {
	m.Agent.Kill()
	err := m.cluster.hub.Do(func() error {
		return netlinkDo(func(h *netlink.Handle) error {
			return h.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: m.Port()}})
		})
	})
	if err := errors.Join(err, m.end()); err != nil {
		return fmt.Errorf("machine %s: %w", m.Name, err)
	}
	ns, err := netns.New(m.NS.Name())
	if err != nil {
		return err
	}
	m.NS = ns
	return m.connect()
}

// connect gives a new namespace its uplink, and the machine its client.
func (m *LANMachine) connect() error {
	hub, err := os.Open(m.cluster.hub.Path())
	if err != nil {
		return err
	}
	defer hub.Close()
	err = m.NS.Do(func() error {
		return netlinkDo(func(h *netlink.Handle) error {
			attrs := netlink.NewLinkAttrs()
			attrs.Name = LANUplink
			attrs.HardwareAddr = m.mac
			if err := h.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: m.Port(), PeerNamespace: netlink.NsFd(int(hub.Fd()))}); err != nil {
				return err
			}
			link, err := h.LinkByName(LANUplink)
			if err != nil {
				return err
			}
			m.mac = link.Attrs().HardwareAddr
			loopback, err := h.LinkByName("lo")
			if err != nil {
				return err
			}
			addr := &netlink.Addr{IPNet: netlink.NewIPNet(m.Addr.AsSlice())}
			addr.Mask = []byte{255, 255, 255, 0}
			return errors.Join(h.AddrAdd(link, addr), h.LinkSetUp(loopback), h.LinkSetUp(link))
		})
	})
	if err == nil {
		err = m.attach()
	}
	if err == nil {
		m.Client, err = api.New(m.Socket())
	}
	if err != nil {
		return fmt.Errorf("machine %s: %w", m.Name, err)
	}
	return nil
}

// LANUplink is the name of the interface with which a machine is connected.
const LANUplink = "eth0"

// Port returns the name of the switch's interface for this machine.
func (m *LANMachine) Port() string { return fmt.Sprintf("port%d", m.number) }

// Plug connects the machine to the switch, or disconnects it.
func (m *LANMachine) Plug(in bool) error {
	return m.cluster.hub.Do(func() error {
		return netlinkDo(func(h *netlink.Handle) error {
			end, err := h.LinkByName(m.Port())
			if err != nil {
				return err
			}
			if !in {
				return h.LinkSetDown(end)
			}
			return h.LinkSetUp(end)
		})
	})
}

// attach makes the machine's port a part of the switch, and plugs the machine in.
func (m *LANMachine) attach() error {
	return m.cluster.hub.Do(func() error {
		return netlinkDo(func(h *netlink.Handle) error {
			end, err := h.LinkByName(m.Port())
			if err != nil {
				return err
			}
			b, err := h.LinkByName(LANBridge)
			if err != nil {
				return err
			}
			return errors.Join(h.LinkSetMaster(end, b), h.LinkSetUp(end))
		})
	})
}

// Socket returns the path of the agent's socket.
func (m *LANMachine) Socket() string { return filepath.Join(m.Dir, "varve.sock") }

// State returns the agent's state directory.
func (m *LANMachine) State() string { return filepath.Join(m.Dir, "state") }

// Start starts the agent, with additional flags.
func (m *LANMachine) Start(args ...string) error {
	config := filepath.Join(m.Dir, "agent.yaml") // so that this host's settings are not used
	settings, err := m.settings()
	if err != nil {
		return err
	}
	if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
		return err
	}
	m.args = args
	all := append([]string{
		"agent", "--config", config, "--state-dir", m.State(), "--socket", m.Socket(), "--bpf-root", filepath.Join(m.Dir,
			"bpf"), "--node-name", m.Name,
	}, args...)
	m.Agent, err = netns.StartWithEnv(m.NS, m.cluster.Env, m.binary(), all...)
	return err
}

// settings returns the lines of the cluster's Settings that the machine's binary knows.
func (m *LANMachine) settings() (string, error) {
	if m.binary() == m.cluster.binary || m.cluster.Settings == "" {
		return m.cluster.Settings, nil
	}
	help, err := m.NS.Output(context.Background(), m.binary(), "agent", "--help")
	var known strings.Builder
	for line := range strings.Lines(m.cluster.Settings) {
		if name, _, _ := strings.Cut(line, ":"); strings.Contains(help, "  --"+name+" ") {
			known.WriteString(line)
		}
	}
	return known.String(), err
}

func (m *LANMachine) binary() string { return cmp.Or(m.Binary, m.cluster.binary) }

// Restart starts the agent again with the same flags.
func (m *LANMachine) Restart() error { return m.Start(m.args...) }

// Ready waits until the newest revision is in force.
func (m *LANMachine) Ready(ctx context.Context) (*varvev1.StatusResponse, error) {
	var last error
	for t := time.NewTicker(10 * time.Millisecond); ; {
		s, err := m.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		if err == nil && s.Msg.AppliedRevision == s.Msg.Revision {
			return s.Msg, nil
		}
		if last = err; err == nil {
			last = fmt.Errorf("revision %d is in force, %d in the log", s.Msg.AppliedRevision, s.Msg.Revision)
		}
		select {
		case <-m.Agent.Ended:
			return nil, fmt.Errorf("the agent of %s has ended:\n%s", m.Name, m.Agent.Log())
		case <-ctx.Done():
			return nil, fmt.Errorf("the agent of %s is not ready: %w:\n%s", m.Name, last, m.Agent.Log())
		case <-t.C:
		}
	}
}

// Varve runs a varve command on the machine, and returns its output.
func (m *LANMachine) Varve(ctx context.Context, args ...string) (string, error) {
	cmd := m.NS.Command(ctx, m.binary(), args...)
	cmd.Env = append(slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "VARVE_") }),
		"VARVE_SOCKET="+m.Socket())
	out, err := cmd.CombinedOutput()
	if err != nil {
		return string(out), fmt.Errorf("varve %s on %s: %w: %s", strings.Join(args, " "), m.Name, err, out)
	}
	return string(out), nil
}

// end removes the machine, and the mounts of its agent.
func (m *LANMachine) end() error {
	if m.Client != nil {
		m.Client.Close()
	}
	netns.KillUsersOf(m.Dir)
	err := unix.Unmount(filepath.Join(m.Dir, "bpf"), unix.MNT_DETACH)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
		err = nil // it was not mounted
	}
	return errors.Join(err, m.NS.Close())
}

func netlinkDo(do func(*netlink.Handle) error) error {
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer h.Close()
	return do(h)
}
