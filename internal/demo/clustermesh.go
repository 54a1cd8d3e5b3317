//go:build linux

package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/netns"
)

// meshStaleness is how long a silent cluster's backends still get connections.
const meshStaleness = 3 * time.Second

// showMesh shows two clusters that share a service. One fails, and the other answers all connections.
func (s *run) showMesh(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
	}()
	s.out.printf("%s  %s\n", s.out.paint(bold, "varve demo clustermesh"), s.out.paint(faint, "two clusters, one service, one power cut"))
	c, err := NewLAN(s.self, s.dir, s.id)
	if err != nil {
		return err
	}
	s.atEnd("machines", c.Close)
	m := &meshDemo{clusterDemo: &clusterDemo{run: s, cluster: c}}
	for _, step := range []func(context.Context) error{m.stepStart, m.stepConnect, m.stepPolicy, m.stepService, m.stepPowerCut} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	s.namespaces = c.Spaces()
	return nil
}

// meshDemo has the clusters of the demo.
type meshDemo struct {
	*clusterDemo
	west, east *LANMachine
	db, client *netns.NS
	dbAddrs    []netip.Addr
	service    netip.Addr
}

func (m *meshDemo) stepStart(ctx context.Context) (err error) {
	m.out.section("Two clusters, each with its own addresses")
	found := func(name string, part int) (*LANMachine, error) {
		return m.machine(ctx, name, "--cluster-name", name, "--clustermesh-staleness", meshStaleness.String(), "--bpf-lb-sock=false",
			"--cluster-pool-ipv4-cidr", fmt.Sprintf("10.%d.0.0/16", part), "--cluster-pool-ipv6-cidr", fmt.Sprintf("fd00:%d::/48", part))
	}
	if m.west, err = found("west", 8); err != nil {
		return err
	}
	if m.east, err = found("east", 9); err != nil {
		return err
	}
	if m.db, m.dbAddrs, err = m.startContainer(ctx, m.west, "db", "db"); err != nil {
		return err
	}
	if m.client, _, err = m.startContainer(ctx, m.east, "web", "web"); err != nil {
		return err
	}
	m.check(m.waitReachability(ctx, m.client, false, m.dbAddrs), "web in east cannot connect to db in west at %s and %s", m.dbAddrs[0], m.dbAddrs[1])
	return nil
}

// startContainer starts a container with a server, and connects it.
func (m *meshDemo) startContainer(ctx context.Context, on *LANMachine, name, app string) (*netns.NS, []netip.Addr, error) {
	ns, err := m.makeNamespace(on.Name + name)
	if err != nil {
		return nil, nil, err
	}
	out, err := on.Varve(ctx, "endpoint", "add", name, "--netns", ns.Path(), "--labels", "app="+app, "-o", "json")
	if err != nil {
		return nil, nil, err
	}
	var got struct {
		Endpoint struct{ IPv4, IPv6 netip.Addr }
	}
	if err := json.Unmarshal([]byte(out), &got); err != nil {
		return nil, nil, err
	}
	return ns, []netip.Addr{got.Endpoint.IPv4, got.Endpoint.IPv6}, m.serve(ns, "tcp", dbPort)
}

func (m *meshDemo) stepConnect(ctx context.Context) error {
	m.out.section("Two commands connect them")
	line, err := m.west.Varve(ctx, "clustermesh", "invite")
	if err != nil {
		return err
	}
	m.out.printf("   %s\n   %s\n\n", m.out.paint(faint, "west $ varve clustermesh invite"), strings.TrimSpace(line))
	began := time.Now()
	out, err := m.east.Varve(ctx, strings.Fields(line)[1:]...)
	if err != nil {
		return err
	}
	m.out.printf("   %s\n   %s\n\n", m.out.paint(faint, "east $ varve clustermesh connect ..."), strings.TrimSpace(out))
	m.check(m.waitReachability(ctx, m.client, true, m.dbAddrs), "%s after the start of that command, web in east can connect to db in west", ms(time.Since(began)))
	return nil
}

func (m *meshDemo) apply(ctx context.Context, on *LANMachine, kind, text string) error {
	file := filepath.Join(m.dir, "mesh.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return err
	}
	_, err := on.Varve(ctx, kind, "apply", "-f", file)
	return err
}

// meshPolicy allows web in one cluster to connect to db.
const meshPolicy = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db}, spec: {endpointSelector: {matchLabels: {app: db}},
  ingress: [{fromEndpoints: [{matchLabels: {app: web, io.cilium.k8s.policy.cluster: %s}}]}]}}`

func (m *meshDemo) stepPolicy(ctx context.Context) error {
	m.out.section("Policies can name a cluster")
	if err := m.apply(ctx, m.west, "policy", fmt.Sprintf(meshPolicy, "west")); err != nil {
		return err
	}
	m.check(m.waitReachability(ctx, m.client, false, m.dbAddrs), "db accepts connections only from web in west: web in east cannot connect")
	if err := m.apply(ctx, m.west, "policy", fmt.Sprintf(meshPolicy, "east")); err != nil {
		return err
	}
	m.check(m.waitReachability(ctx, m.client, true, m.dbAddrs), "db accepts connections from web in east: it can connect")
	return nil
}

// meshService is applied in both clusters.
const meshService = `{apiVersion: v1, kind: Service, metadata: {name: db, annotations: {service.cilium.io/global: "true"}}, spec: {selector: {app: db}, ports: [{port: 5432}]}}`

func (m *meshDemo) stepService(ctx context.Context) error {
	m.out.section("A service with backends in both clusters")
	for _, on := range []*LANMachine{m.west, m.east} {
		if err := m.apply(ctx, on, "service", meshService); err != nil {
			return err
		}
	}
	out, err := m.east.Varve(ctx, "service", "get", "db", "-o", "json")
	if err != nil {
		return err
	}
	var got struct {
		Service struct{ Addresses []netip.Addr }
	}
	if err := json.Unmarshal([]byte(out), &got); err != nil || len(got.Service.Addresses) == 0 {
		return fmt.Errorf("the service has no address: %w", err)
	}
	m.service = got.Service.Addresses[0]
	m.check(m.waitReachability(ctx, m.client, true, []netip.Addr{m.service}), "in east the global service db has the address %s but no backend: the backend in west answers", m.service)
	return nil
}

func (m *meshDemo) stepPowerCut(ctx context.Context) error {
	m.out.section("West loses its power")
	if _, _, err := m.startContainer(ctx, m.east, "db", "db"); err != nil {
		return err
	}
	m.west.Agent.Kill()
	if err := m.west.Plug(false); err != nil {
		return err
	}
	began := time.Now()
	to := netip.AddrPortFrom(m.service, dbPort)
	lost := time.Duration(0)
	for inRow := 0; inRow < 50; {
		if ctx.Err() != nil || time.Since(began) > startLimit {
			m.check(false, "all connections to the service db go to east")
			return nil
		}
		if inRow++; m.client.ExchangeTCP(to, 200*time.Millisecond) != nil {
			lost, inRow = time.Since(began), 0
		}
	}
	m.check(true, "connections failed for %s (--clustermesh-staleness is %s); from then on all go to east", ms(lost), meshStaleness)
	if err := m.west.Plug(true); err != nil {
		return err
	}
	if err := m.west.Restart(); err != nil {
		return err
	}
	if _, err := m.ready(ctx, m.west); err != nil {
		return err
	}
	m.check(m.waitReachability(ctx, m.client, true, m.dbAddrs), "west has power again, and web can connect to its db again")
	return nil
}
