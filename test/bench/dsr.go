package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/varve-net/varve/internal/demo"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/netns"
)

// The rows and a metric of the section dsr.
const (
	withDSR, withSNAT = "varve, dsr", "varve, snat"
	survivors         = "connections that survive, %"
)

// The addresses of the service whose speed is measured, and of the one with long connections.
const fastAddress, lastingAddress = "198.18.0.1", "198.18.0.2"

const forwardedService = `---
{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: %[1]s}, externalIPs: [%s],
  ports: [{name: a, port: %d}, {name: b, port: %[3]d, protocol: UDP}]}}
`

// forwarding is a cluster of four nodes. A client at the same switch reaches its services through the last one, which
// has no backends.
type forwarding struct {
	*testcluster.Cluster
	path  *path
	nodes []*testcluster.Machine
}

// runDSR measures services whose backends are on other nodes than the one that the client reaches.
func runDSR(ctx context.Context, p *plan, out sink) error {
	var paths []*path
	var lost error
	for _, mode := range []string{"snat", "dsr"} {
		paths = append(paths,
			&path{name: mode, label: "varve, " + mode, to: fastAddress, setup: func(ctx context.Context, pt *path) (func() error, error) {
				c, err := testcluster.New(p.varve, filepath.Join(p.dir, pt.name), "bench-"+mode)
				if err != nil {
					return nil, err
				}
				f := &forwarding{Cluster: c, path: pt}
				if err := f.start(ctx, mode); err != nil {
					return nil, errors.Join(err, c.Close())
				}
				return func() error { // this comes last, because it cuts a node off
					share, err := f.survive(ctx, p.size(1000, 10))
					lost = errors.Join(lost, err)
					if err == nil {
						out.add(survivors, "the entry node dies", pt.label, 100*share)
					}
					return c.Close()
				}, nil
			}})
	}
	err := p.measurePaths(ctx, "dsr", paths, out)
	return errors.Join(err, lost)
}

func (f *forwarding) start(ctx context.Context, mode string) error {
	flags := []string{"--log-level", "warn", "--dns-proxy", "off", "--bpf-lb-sock=false", "--bpf-lb-mode", mode}
	for i := range 4 {
		m, err := f.Add(fmt.Sprint("m", i+1))
		if err != nil {
			return err
		}
		f.nodes = append(f.nodes, m)
		if err := m.Start(flags...); err != nil {
			return err
		}
		start, cancel := context.WithTimeout(ctx, startLimit)
		_, err = m.Ready(start)
		cancel()
		if err != nil {
			return err
		}
		if i == 0 {
			line, err := m.Varve(ctx, "token", "create", "--worker")
			if err != nil {
				return err
			}
			flags = append(flags, strings.Fields(line)[2:]...)
		}
	}
	first, file := f.nodes[0], filepath.Join(f.nodes[0].Dir, "services.yaml")
	text := fmt.Sprintf(forwardedService, "bench", fastAddress, trafficPort) +
		fmt.Sprintf(forwardedService, "lasting", lastingAddress, trafficPort)
	_, err := addEndpoint(ctx, first.Socket(), "backend", f.path.b())
	if err = errors.Join(err, os.WriteFile(file, []byte(text), 0o600)); err != nil {
		return err
	}
	if _, err := first.Varve(ctx, "service", "apply", "-f", file); err != nil {
		return err
	}
	return f.path.shell(ctx, fmt.Sprintf(`
nsenter --net=%[1]s ip link add client master %[2]s up type veth peer name eth0 netns $A
ip -n $A link set eth0 up; ip -n $A addr add 192.0.2.100/24 dev eth0; ip -n $A route add default via %[3]s`,
		f.Switch().Path(), demo.LANBridge, f.nodes[3].Addr))
}

// survive returns the share of n connections to two backends that still work after the client has had to turn from
// its entry node to another one.
func (f *forwarding) survive(ctx context.Context, n int) (float64, error) {
	for _, m := range f.nodes[:2] {
		ns, err := netns.New("bench-" + f.path.name + "-on-" + m.Name)
		if err != nil {
			return 0, err
		}
		defer ns.Close()
		if _, err := m.Varve(ctx, "endpoint", "add", "on-"+m.Name, "--netns", ns.Path(), "--labels", "app=lasting"); err != nil {
			return 0, err
		}
		echo, err := ns.EchoTCP(netip.AddrPortFrom(netip.IPv4Unspecified(), trafficPort))
		if err != nil {
			return 0, err
		}
		defer echo.Close()
	}
	for _, m := range f.nodes {
		if err := until(ctx, "both backends at "+m.Name, func() error {
			list, err := m.Varve(ctx, "bpf", "backends", "list")
			if err == nil && strings.Count(list, "ready") < 6 { // two ports of three containers
				err = fmt.Errorf("it has %s", list)
			}
			return err
		}); err != nil {
			return 0, err
		}
	}
	conns := make([]net.Conn, 0, n)
	defer func() {
		for _, c := range conns {
			_ = c.Close()
		}
	}()
	err := inNamespace(f.path.a(), func() error {
		for range n {
			c, err := (&net.Dialer{Timeout: startLimit}).DialContext(ctx, "tcp", fmt.Sprint(lastingAddress, ":", trafficPort))
			if err != nil {
				return err
			}
			conns = append(conns, c)
		}
		return nil
	})
	if err == nil && working(conns) < n {
		err = errors.New("not all connections work at first")
	}
	err = errors.Join(err, f.nodes[3].Plug(false), f.path.shell(ctx, "ip -n $A route replace default via "+f.nodes[2].Addr.String()))
	if err != nil {
		return 0, err
	}
	return float64(working(conns)) / float64(n), nil
}

// working returns how many connections to an echo server answer.
func working(conns []net.Conn) int {
	var count atomic.Int64
	var all sync.WaitGroup
	for _, c := range conns {
		all.Go(func() {
			if netns.RoundTrip(c, "varve", 20*time.Second) == nil {
				count.Add(1)
			}
		})
	}
	all.Wait()
	return int(count.Load())
}
