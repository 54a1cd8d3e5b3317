package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	etcdsave "go.etcd.io/etcd/client/v3/snapshot"
	etcdrestore "go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
)

// Metrics of the section snapshot.
const (
	saveTime     = "save, ms"
	restoreTime  = "restore, ms"
	snapshotSize = "file, MB"
)

// snapshotNode is the node that saves. No endpoint of the state is on it.
const snapshotNode = "saver"

// snapshotter saves a server's state to a file, and makes a new data directory from a file.
type snapshotter struct {
	name    string
	save    func(file string) error
	restore func(file, dir string) error
}

// runSnapshot saves and restores the state of an agent, and an etcd database of as many bytes.
func runSnapshot(ctx context.Context, p *plan, out sink) error {
	dir := subdir(p.dir, "snapshot")
	defer func() { _ = os.RemoveAll(dir) }()
	m := genhistory.Standard(0)
	m.Endpoints, m.Policies = p.size(100_000, 2000), p.size(25_000, 500)
	m.Events = m.Nodes + m.Namespaces + m.Endpoints + m.Policies
	varve := snapshotter{name: "varve", restore: func(file, dir string) error {
		_, err := outputOf(ctx, p.varve, "snapshot", "restore", file, "--state-dir", dir, "--node-name", snapshotNode, "--unverified")
		return err
	}}
	first := filepath.Join(dir, "first")
	if err := writeSnapshot(first, m); err != nil {
		return err
	}
	if err := varve.restore(first, filepath.Join(subdir(dir, "v"), "state")); err != nil {
		return err
	}
	a, err := p.startAgent(ctx, filepath.Join(dir, "v"), "", "--node-name", snapshotNode)
	if err != nil {
		return err
	}
	defer a.kill()
	varve.save = func(file string) error {
		_, err := outputOf(ctx, p.varve, "snapshot", "save", "--socket", a.socket, "-f", file)
		return err
	}
	socket := filepath.Join(dir, "es")
	e, err := startSelf(ctx, "etcd-server", "-commit-each", "-dir", subdir(dir, "e"), "-socket", socket)
	if err != nil {
		return err
	}
	defer e.kill()
	if err := varve.save(first); err != nil {
		return err
	}
	saved, err := os.Stat(first)
	if err != nil {
		return err
	}
	if err := fillEtcd(ctx, socket, saved.Size()); err != nil {
		return err
	}
	both := []snapshotter{varve, etcdSnapshotter(ctx, socket)}
	for _, out := range p.eachRound(out) {
		for _, s := range both {
			if err := s.measure(out, counted(m.Endpoints, "endpoint"), subdir(dir, "round")); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
		slices.Reverse(both)
	}
	return nil
}

// measure saves and restores once, in dir, and removes dir.
func (s snapshotter) measure(out sink, column, dir string) error {
	file := filepath.Join(dir, "file")
	began := time.Now()
	if err := s.save(file); err != nil {
		return err
	}
	saved := time.Now()
	if err := s.restore(file, filepath.Join(dir, "restored")); err != nil {
		return err
	}
	out.add(restoreTime, column, s.name, time.Since(saved).Seconds()*1e3)
	out.add(saveTime, column, s.name, saved.Sub(began).Seconds()*1e3)
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	out.add(snapshotSize, column, s.name, float64(info.Size())/1e6)
	return os.RemoveAll(dir)
}

// etcdSnapshotter calls the functions behind `etcdctl snapshot save` and `etcdutl snapshot restore`.
func etcdSnapshotter(ctx context.Context, socket string) snapshotter {
	const peer = "http://127.0.0.1:2380" // only written to the new directory
	return snapshotter{
		name: "etcd",
		save: func(file string) error {
			_, err := etcdsave.SaveWithVersion(ctx, zap.NewNop(), clientv3.Config{Endpoints: []string{"unix://" + socket}, Logger: zap.NewNop()}, file)
			return err
		},
		restore: func(file, dir string) error {
			return etcdrestore.NewV3(zap.NewNop()).Restore(etcdrestore.RestoreConfig{
				SnapshotPath: file, OutputDataDir: dir, Name: "default", PeerURLs: []string{peer}, InitialCluster: "default=" + peer,
			})
		},
	}
}

// fillEtcd writes keys until the database has size bytes.
func fillEtcd(ctx context.Context, socket string, size int64) error {
	c, err := dialEtcd(socket)
	if err != nil {
		return err
	}
	defer c.Close()
	const perTransaction, valueBytes = 128, 256
	for key := 0; ; {
		status, err := c.Status(ctx, c.Endpoints()[0])
		if err != nil || status.DbSize >= size {
			return err
		}
		puts := make([]clientv3.Op, perTransaction)
		for i := range puts {
			key++
			puts[i] = clientv3.OpPut(etcdKey(key), strings.Repeat("v", valueBytes))
		}
		if _, err := c.Txn(ctx).Then(puts...).Commit(); err != nil {
			return err
		}
	}
}

// writeSnapshot writes the state after generated events to a file.
func writeSnapshot(path string, m genhistory.Mix) error {
	state := fsm.New(m.Cluster)
	for e, err := range m.From(0) {
		if joined := e.GetNodeJoined(); joined != nil {
			joined.Worker = true // otherwise the agent would wait for these nodes
		}
		var event []byte
		if err == nil {
			event, err = log.Marshal(e)
		}
		if err == nil {
			_, _, err = state.Apply(event)
		}
		if err != nil {
			return err
		}
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	view := state.View()
	last, chain := uint64(view.Revision()), view.Chain()
	e, err := history.NewExporter(f, &eventpb.ArchiveHeader{Cluster: m.Cluster, First: last + 1, Last: last, Chain: chain[:]}, chain)
	if err != nil {
		return err
	}
	return errors.Join(e.State(view.WriteSnapshot), e.Close())
}
