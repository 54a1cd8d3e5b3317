package cni

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// dropPortmap gives the machine a portmap that does not run, and waits for the configuration without it.
func (r *runtime) dropPortmap() {
	r.Helper()
	broken := filepath.Join(r.TempDir(), "portmap")
	r.Must(os.WriteFile(broken, nil, 0o600), os.Rename(broken, filepath.Join(r.Path[0], "portmap")))
	r.Eventually("a configuration without portmap", func(context.Context) (err error) {
		r.list, err = libcni.ConfListFromFile(filepath.Join(r.conf, "05-varve.conflist"))
		if err == nil && len(r.list.Plugins) != 1 {
			err = errors.New(string(r.list.Bytes))
		}
		return err
	})
}

// publishing returns a container with mappings as containerd passes them, all to port 80.
func (r *runtime) publishing(name, hostIP string, ports ...int) container {
	c := r.container(name, name)
	var mappings []map[string]any
	for _, port := range ports {
		for _, protocol := range []string{"tcp", "udp"} {
			mappings = append(mappings, map[string]any{"HostIP": hostIP, "HostPort": port, "ContainerPort": 80, "Protocol": protocol})
		}
	}
	c.CapabilityArgs = map[string]any{"portMappings": mappings}
	return c
}

// The test is not parallel, because it moves its process into the cgroup whose sockets the agent translates.
func TestPortMappingsAtTheSocket(t *testing.T) {
	cgroup, err := testns.NewCgroup()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cgroup.Close(); err != nil {
			t.Error(err)
		}
	})
	r := newRuntime(t, "--cgroup-root", cgroup.Path())
	r.dropPortmap()
	exchange := func(from *testns.NS, to netip.AddrPort) error {
		return cgroup.Do(func() error { return errors.Join(from.ExchangeTCP(to, time.Second), from.ExchangeUDP(to, time.Second)) })
	}
	client := r.container("client", "client")
	r.add(r.list, client)
	node := r.machine.Addr.String()
	for i, tt := range []struct {
		hostIP       string
		open, closed []string
	}{
		{"", []string{node, "127.0.0.1", "::1"}, []string{"127.0.0.2"}},
		{"0.0.0.0", []string{node, "127.0.0.1"}, []string{"::1"}},
		{"::", []string{"::1"}, []string{node, "127.0.0.1"}},
		{node, []string{node}, []string{"127.0.0.1"}},
		{"127.0.0.1", []string{"127.0.0.1"}, []string{node}},
	} {
		port := uint16(8080 + i)
		server := r.publishing("server"+string(rune('a'+i)), tt.hostIP, int(port))
		for _, addr := range r.add(r.list, server) {
			r.Echo(server.space, 80, netip.MustParseAddr(addr))
		}
		for _, addr := range tt.open {
			to := netip.AddrPortFrom(netip.MustParseAddr(addr), port)
			r.Eventually("the node reaches "+to.String(), func(context.Context) error { return exchange(r.machine.NS, to) })
			for _, c := range []container{client, server} {
				if err := exchange(c.space, to); (err != nil) != to.Addr().IsLoopback() {
					t.Errorf("hostIP %q: %s to %s: %v; a container must reach the node's addresses, and keep its loopback",
						tt.hostIP, c.ContainerID, to, err)
				}
			}
		}
		for _, addr := range tt.closed {
			if exchange(r.machine.NS, netip.AddrPortFrom(netip.MustParseAddr(addr), port)) == nil {
				t.Errorf("hostIP %q: the port answers at %s", tt.hostIP, addr)
			}
		}
		r.Must(r.DelNetworkList(r.Context(), r.list, server.RuntimeConf))
	}
	if out := r.VarveLine(r.machine, "bpf frontends list"); strings.Contains(out, "host-port") {
		t.Errorf("frontends are left after DEL:\n%s", out)
	}

	r.add(r.list, r.publishing("elsewhere", "203.0.113.9", 53))
	r.Prints(r.machine, "status -o wide", "host port 203.0.113.9:53:80/tcp is not served; give an address that the node has")
	many := make([]int, fsm.MaxHostPorts/2+1)
	for i := range many {
		many[i] = 1000 + i
	}
	_, err = r.AddNetworkList(r.Context(), r.list, r.publishing("many", "", many...).RuntimeConf)
	if r.code(err) != types.ErrInvalidNetworkConfig || !strings.Contains(err.Error(), "at most 1024") {
		t.Errorf("ADD with too many mappings: %v", err)
	}
	r.add(r.list, r.publishing("most", "", many[1:]...))
}

func TestPortMappingsBesideKubeProxy(t *testing.T) {
	t.Parallel()
	r := newRuntime(t, "--kube-proxy-replacement=false")
	r.dropPortmap()
	r.add(r.list, r.publishing("web", "", 8080))
	r.Prints(r.machine, "status -o wide", "endpoint shop/web: host ports need --kube-proxy-replacement")
}
