package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/netns"
)

// The metric and the rows of the section failover.
const (
	failoverTime    = "failover, ms"
	leaderDies      = "varve, the leader dies"
	keepalived      = "keepalived"
	keepalivedTuned = "keepalived, 0.2 s"
)

// failoverPort is that of the echo server behind all addresses.
const failoverPort = 80

// runFailover measures how long addresses do not answer a client after their machine has lost its cable.
func runFailover(ctx context.Context, p *plan, out sink) error {
	for _, n := range slices.Compact([]int{1, p.size(1000, 1)}) {
		column := "1 address"
		if n > 1 {
			column = fmt.Sprint(n, " addresses")
		}
		add := func(subject string, took time.Duration) { out.add(failoverTime, column, subject, took.Seconds()*1000) }
		err := p.inSegment(ctx, func(s *segment) error { return s.failVarve(ctx, n, p.size(2*p.rounds, 1), add) })
		for range p.rounds {
			for _, k := range []struct {
				subject string
				advert  time.Duration
			}{{keepalived, time.Second}, {keepalivedTuned, time.Second / 5}} {
				if err != nil {
					return err
				}
				err = p.inSegment(ctx, func(s *segment) error {
					took, err := s.failKeepalived(ctx, n, k.advert)
					add(k.subject, took)
					return err
				})
			}
		}
		if err != nil {
			return err
		}
		p.say("failover: %s", column)
	}
	return nil
}

// segment is a switch with a client, and the machines of one subject.
type segment struct {
	*testcluster.Cluster
	dir    string
	client *testcluster.Machine
}

// movingAddress returns an address of the range for benchmarks (RFC 2544).
func movingAddress(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{198, 18, byte(i / 250), byte(1 + i%250)})
}

func (p *plan) inSegment(ctx context.Context, measure func(*segment) error) (err error) {
	s := &segment{dir: subdir(p.dir, "failover")}
	s.Cluster, err = testcluster.New(p.varve, s.dir, "bench")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close(), os.RemoveAll(s.dir)) }()
	s.client, err = s.Add("client")
	if err != nil {
		return err
	}
	if _, err := s.client.NS.Output(ctx, "ip", "route", "add", "198.18.0.0/16", "dev", "eth0"); err != nil {
		return err
	}
	return measure(s)
}

// until calls check until it returns nil.
func until(ctx context.Context, what string, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	if err := testwait.PollEvery(ctx, 50*time.Millisecond, func(context.Context) error { return check() }); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// cut pulls the cable of the machine that has some addresses, at a random moment within period. It returns the time
// until other machines have announced them all to the client, and the client has used the last one. The client does
// not use them all, since the kernel's table of neighbours has room for only 1,024 of all namespaces together.
func (s *segment) cut(ctx context.Context, m *testcluster.Machine, addrs []netip.Addr, period time.Duration) (_ time.Duration, err error) {
	use := func(a netip.Addr) error {
		return until(ctx, a.String(), func() error { return s.client.NS.ExchangeTCP(netip.AddrPortFrom(a, failoverPort), time.Second) })
	}
	if err := errors.Join(use(addrs[len(addrs)-1]), sleep(ctx, rand.N(period))); err != nil {
		return 0, err
	}
	link, err := m.NS.Output(ctx, "ip", "-brief", "link", "show", "eth0")
	if err != nil {
		return 0, err
	}
	missing, last := map[netip.Addr]bool{}, make(chan netip.Addr, 1)
	for _, a := range addrs {
		missing[a] = true
	}
	stop, err := s.client.Capture(func(frame []byte) {
		if len(frame) < 42 || binary.BigEndian.Uint16(frame[12:]) != unix.ETH_P_ARP {
			return
		}
		sender, a := strings.ReplaceAll(fmt.Sprintf("% x", frame[22:28]), " ", ":"), netip.AddrFrom4([4]byte(frame[28:32]))
		if missing[a] && !strings.Contains(link, sender) {
			if delete(missing, a); len(missing) == 0 {
				last <- a
			}
		}
	})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, stop()) }()
	began := time.Now()
	if err := m.Plug(false); err != nil {
		return 0, err
	}
	select {
	case a := <-last:
		err = use(a)
		return time.Since(began), err
	case <-time.After(startLimit):
		return 0, fmt.Errorf("not all addresses of %s were announced within %s", m.Name, startLimit)
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// failVarve gives each of three voters n addresses, and cuts off a follower and the leader in turn.
func (s *segment) failVarve(ctx context.Context, n, cuts int, add func(string, time.Duration)) error {
	// With these timers a node is soon well again. They have no part in a failover.
	s.Settings = "dns-proxy: \"off\"\nbpf-lb-sock: false\nlog-level: warn\nnode-report-interval: 300ms\nnode-silent-after: 1s\n"
	backend, err := s.Add("backend")
	if err != nil {
		return err
	}
	echo, err := backend.NS.EchoTCP(netip.AddrPortFrom(backend.Addr, failoverPort))
	if err != nil {
		return err
	}
	defer echo.Close()
	voters, err := s.startVoters(ctx)
	if err != nil {
		return err
	}
	file := filepath.Join(s.dir, "services.yaml")
	if err := os.WriteFile(file, announcedServices(clusterVoters*n, backend.Addr), 0o600); err != nil {
		return err
	}
	if err := until(ctx, "apply", func() error { _, err := voters[0].Varve(ctx, "service", "apply", "-f", file); return err }); err != nil {
		return err
	}
	for i := range cuts {
		subject := []string{"varve", leaderDies}[i%2]
		var dies *testcluster.Machine
		var addrs []netip.Addr
		if err := until(ctx, "an even spread", func() error {
			leader, owned, err := spreadOf(ctx, voters, n)
			if err != nil {
				_, failed := voters[0].Varve(ctx, "service", "spread")
				return errors.Join(err, failed)
			}
			dies = voters[slices.IndexFunc(voters, func(m *testcluster.Machine) bool { return (m.Name == leader) == (subject == leaderDies) })]
			addrs = owned[dies.Name]
			return nil
		}); err != nil {
			return err
		}
		took, err := s.cut(ctx, dies, addrs, time.Second/5)
		if err = errors.Join(err, dies.Plug(true)); err != nil {
			return err
		}
		add(subject, took)
	}
	return nil
}

func (s *segment) startVoters(ctx context.Context) (voters []*testcluster.Machine, err error) {
	var join []string
	for i := range clusterVoters {
		m, err := s.Add(fmt.Sprint("m", i+1))
		if err != nil {
			return nil, err
		}
		if err := m.Start(join...); err != nil {
			return nil, err
		}
		voters = append(voters, m)
		if err := until(ctx, "a token", func() error {
			line, err := voters[0].Varve(ctx, "token", "create", "--voter")
			if err == nil {
				join = strings.Fields(line)[2:]
			}
			return err
		}); err != nil {
			return nil, err
		}
	}
	return voters, until(ctx, "three voters", func() error { _, _, err := spreadOf(ctx, voters, 0); return err })
}

// announcedServices returns the manifests of services with n addresses in all.
func announcedServices(n int, backend netip.Addr) []byte {
	out := []byte("{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan}, spec: {externalIPs: true}}\n")
	const each = 250
	for first := 0; first < n; first += each {
		var addrs []string
		for i := first; i < min(n, first+each); i++ {
			addrs = append(addrs, movingAddress(i).String())
		}
		out = fmt.Appendf(out, `---
{apiVersion: v1, kind: Service, metadata: {name: s%[1]d}, spec: {externalIPs: [%[2]s], ports: [{port: %[3]d}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: s%[1]d, labels: {kubernetes.io/service-name: s%[1]d}},
 addressType: IPv4, ports: [{port: %[3]d}], endpoints: [{addresses: [%[4]s]}]}
`, first, strings.Join(addrs, ", "), failoverPort, backend)
	}
	return out
}

// spreadOf returns the leader and the addresses of each node. It fails unless all nodes vote, have the same log, and own
// n addresses.
func spreadOf(ctx context.Context, voters []*testcluster.Machine, n int) (leader string, owned map[string][]netip.Addr, err error) {
	status, err := voters[0].Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil {
		return "", nil, err
	}
	if status.Msg.Voters != clusterVoters || status.Msg.MayFail == 0 {
		return "", nil, fmt.Errorf("%d voters: %q", status.Msg.Voters, status.Msg.Problems)
	}
	list, err := voters[0].Client.Services.List(ctx, connect.NewRequest(&varvev1.ListServicesRequest{}))
	if err != nil {
		return "", nil, err
	}
	owned = map[string][]netip.Addr{}
	for _, x := range list.Msg.Services {
		for _, b := range x.LoadBalancer {
			owned[b.Owner.GetNode()] = append(owned[b.Owner.GetNode()], netip.MustParseAddr(b.Address))
		}
	}
	for _, m := range voters {
		r, err := m.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		if err != nil {
			return "", nil, err
		}
		if len(owned[m.Name]) != n || r.Msg.AppliedRevision != list.Msg.Revision {
			return "", nil, fmt.Errorf("%s owns %d addresses, and is at revision %d of %d",
				m.Name, len(owned[m.Name]), r.Msg.AppliedRevision, list.Msg.Revision)
		}
	}
	return status.Msg.Leader, owned, nil
}

// keepalivedConfig has one instance of VRRP 3. Only the first address is in its advertisements, which hold at most 255.
const keepalivedConfig = `vrrp_instance bench {
  version 3
  interface eth0
  virtual_router_id 51
  state %s
  priority %d
  advert_int %g
  virtual_ipaddress {
    %s
  }
  virtual_ipaddress_excluded {
    %s
  }
}
`

// failKeepalived gives a master n addresses, and cuts it off.
func (s *segment) failKeepalived(ctx context.Context, n int, advert time.Duration) (time.Duration, error) {
	addrs, lines := make([]netip.Addr, n), make([]string, n)
	for i := range addrs {
		addrs[i], lines[i] = movingAddress(i), movingAddress(i).String()
	}
	var ending sync.WaitGroup
	defer ending.Wait()
	var master *testcluster.Machine
	for _, role := range []struct {
		state    string
		priority int
	}{{"MASTER", 255}, {"BACKUP", 100}} { // with 255 it is the master at once; 100 is the default
		m, err := s.Add(strings.ToLower(role.state))
		if err != nil {
			return 0, err
		}
		echo, err := m.NS.EchoTCP(netip.AddrPortFrom(netip.IPv4Unspecified(), failoverPort))
		if err != nil {
			return 0, err
		}
		defer echo.Close()
		config := filepath.Join(m.Dir, "keepalived.conf")
		text := fmt.Appendf(nil, keepalivedConfig, role.state, role.priority, advert.Seconds(), lines[0], strings.Join(lines[1:], "\n    "))
		if err := os.WriteFile(config, text, 0o600); err != nil {
			return 0, err
		}
		process, err := netns.Start(m.NS, "keepalived", "--dont-fork", "--vrrp", "--log-console", "--no-syslog", "--use-file", config,
			"--pid", filepath.Join(m.Dir, "pid"), "--vrrp_pid", filepath.Join(m.Dir, "vrrp.pid"))
		if err != nil {
			return 0, err
		}
		defer ending.Go(process.Stop)
		if err := until(ctx, "keepalived", func() error {
			if said := process.Log(); !strings.Contains(said, "Entering "+role.state+" STATE") {
				return errors.New(said)
			}
			return nil
		}); err != nil {
			return 0, err
		}
		if master == nil {
			master = m
		}
	}
	if err := sleep(ctx, advert); err != nil { // so that the backup has heard the master
		return 0, err
	}
	return s.cut(ctx, master, addrs, advert)
}
