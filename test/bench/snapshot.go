package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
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

// runSnapshot saves and restores the state of an agent, and an etcd database with the same rows.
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
	state, err := generate(m)
	if err != nil {
		return err
	}
	if err := writeSnapshot(first, state); err != nil {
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
	if err := fillEtcd(ctx, socket, state); err != nil {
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
			_, err := etcdsave.SaveWithVersion(ctx, zap.NewNop(),
				clientv3.Config{Endpoints: []string{"unix://" + socket}, Logger: zap.NewNop()}, file)
			return err
		},
		restore: func(file, dir string) error {
			return etcdrestore.NewV3(zap.NewNop()).Restore(etcdrestore.RestoreConfig{
				SnapshotPath: file, OutputDataDir: dir, Name: "default", PeerURLs: []string{peer}, InitialCluster: "default=" + peer,
			})
		},
	}
}

// fillEtcd puts each row of a state under a key, encoded as in varve's snapshot before that is compressed.
func fillEtcd(ctx context.Context, socket string, state fsm.View) error {
	var file bytes.Buffer
	if err := state.WriteSnapshot(&file); err != nil {
		return err
	}
	const magic, checksum, perTransaction = 8, 4, 128
	var puts []clientv3.Op
	for file.Next(magic); ; {
		length, err := binary.ReadUvarint(&file)
		if err != nil {
			return err
		}
		if length == 0 {
			break
		}
		file.Next(checksum)
		puts = append(puts, clientv3.OpPut(etcdKey(len(puts)), string(file.Next(int(length)))))
	}
	c, err := dialEtcd(socket)
	if err != nil {
		return err
	}
	defer c.Close()
	for some := range slices.Chunk(puts, perTransaction) {
		if _, err := c.Txn(ctx).Then(some...).Commit(); err != nil {
			return err
		}
	}
	return nil
}

// generate returns the state after generated events.
func generate(m genhistory.Mix) (fsm.View, error) {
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
			return fsm.View{}, err
		}
	}
	return state.View(), nil
}

// writeSnapshot writes a state to a file.
func writeSnapshot(path string, view fsm.View) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	last, chain := uint64(view.Revision()), view.Chain()
	e, err := history.NewExporter(f, &eventpb.ArchiveHeader{Cluster: view.Cluster(), First: last + 1, Last: last, Chain: chain[:]}, chain)
	if err != nil {
		return err
	}
	return errors.Join(e.State(view.WriteSnapshot), e.Close())
}
