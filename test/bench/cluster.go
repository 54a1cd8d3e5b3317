package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// clusterVoters is the number of members of both clusters, varve's and etcd's.
const clusterVoters = 3

// runCluster measures durable appends to clusters of three. Each round measures varve and etcd, on the same disk and
// processors. The clients connect to the leader through its unix socket, as in runAppend.
func runCluster(ctx context.Context, p *plan, out sink) error {
	for round, out := range p.eachRound(out) {
		steps := []func(context.Context, string, sink) error{p.clusterVarve, p.clusterEtcd}
		for i := range steps {
			dir := filepath.Join(p.dir, fmt.Sprintf("cluster-%d-%d", round, i))
			if err := errors.Join(steps[(i+round)%len(steps)](ctx, dir, out), os.RemoveAll(dir)); err != nil {
				return err
			}
		}
	}
	return nil
}

// clusterLoad measures clients that append to the leader, one event in each call.
func (p *plan) clusterLoad(ctx context.Context, out sink, subject, target, socket string) error {
	for _, clients := range appendClients {
		conns := strconv.Itoa((clients + clientsPerConnection - 1) / clientsPerConnection)
		err := p.load(ctx, out, subject, counted(clients, "client"), "-target", target, "-addr", socket, "-clients", strconv.Itoa(clients), "-conns", conns)
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) clusterVarve(ctx context.Context, dir string, out sink) (err error) {
	c, err := testcluster.New(p.varve, dir, "bench")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	flags := []string{"--log-level", "warn", "--dns-proxy", "off"}
	var first *testcluster.Machine
	for i := range clusterVoters {
		m, err := c.Add(fmt.Sprintf("m%d", i+1))
		if err != nil {
			return err
		}
		if first == nil {
			first = m
		} else {
			line, err := first.Varve(ctx, "token", "create", "--voter")
			if err != nil {
				return err
			}
			flags = append(slices.Clip(flags[:4]), strings.Fields(line)[2:]...)
		}
		if err := m.Start(flags...); err != nil {
			return err
		}
		start, cancel := context.WithTimeout(ctx, startLimit)
		_, err = m.Ready(start)
		cancel()
		if err != nil {
			return err
		}
	}
	for {
		r, err := first.Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
		if err == nil && r.Msg.Voters == clusterVoters && r.Msg.Leader == first.Name {
			return p.clusterLoad(ctx, out, "varve, 3 voters", "varve", first.Socket())
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

func (p *plan) clusterEtcd(ctx context.Context, dir string, out sink) error {
	names, urls := make([]string, clusterVoters), make([]string, clusterVoters)
	for i := range clusterVoters {
		port, err := freePort()
		if err != nil {
			return err
		}
		names[i], urls[i] = fmt.Sprintf("e%d", i+1), fmt.Sprintf("http://127.0.0.1:%d", port)
	}
	all := make([]string, clusterVoters)
	for i := range all {
		all[i] = names[i] + "=" + urls[i]
	}
	sockets := make([]string, clusterVoters)
	started := make(chan error, clusterVoters)
	members := make([]*server, clusterVoters)
	for i := range clusterVoters {
		sockets[i] = filepath.Join(subdir(dir, names[i]), "s")
		go func() { // in parallel, because a member is ready only when there is a leader
			var err error
			members[i], err = startSelf(ctx, "etcd-server", "-dir", filepath.Join(dir, names[i]), "-socket", sockets[i], "-name", names[i], "-peer", urls[i], "-cluster", strings.Join(all, ","))
			started <- err
		}()
	}
	var errs []error
	for range clusterVoters {
		errs = append(errs, <-started)
	}
	defer func() {
		for _, m := range members {
			if m != nil {
				_ = m.stop()
			}
		}
	}()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, s := range sockets {
		leads, err := etcdLeads(ctx, s)
		if err != nil {
			return err
		}
		if leads {
			return p.clusterLoad(ctx, out, "etcd, 3 members", "etcd", s)
		}
	}
	return errors.New("etcd: the cluster has no leader")
}

// etcdLeads returns whether the etcd member at a socket is the leader.
func etcdLeads(ctx context.Context, socket string) (bool, error) {
	c, err := dialEtcd(socket)
	if err != nil {
		return false, err
	}
	defer c.Close()
	s, err := c.Status(ctx, "unix://"+socket)
	if err != nil {
		return false, err
	}
	return s.Leader == s.Header.MemberId, nil
}

func freePort() (int, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}
