// Package forge changes the files of a node's log, like an attacker with root, and then corrects checksums,
// hash chain and digests. With it, tests check the claims in docs/reference/verification.md about forged logs.
package forge

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/raftlog/wal"
)

var quiet = slog.New(slog.DiscardHandler)

// records returns all records of a history.
func records(ctx context.Context, dir string) ([]log.Record, error) {
	h, err := history.OpenReadOnly(dir, quiet)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	var all []log.Record
	last, _ := h.Last()
	err = h.Read(ctx, h.First(), last, func(r log.Record) error {
		r.Event = bytes.Clone(r.Event)
		all = append(all, r)
		return nil
	})
	return all, err
}

// edited decodes an event, changes it with edit, and encodes it again.
func edited(event []byte, edit func(*eventpb.Event)) (*eventpb.Event, error) {
	e, err := log.Unmarshal(event)
	if err == nil {
		edit(e)
	}
	return e, err
}

// Log changes events in a state directory. It writes Raft's files, the history, the hash chain and the state
// again, so that all of them agree.
func Log(ctx context.Context, stateDir string, edit func(*eventpb.Event)) error {
	id, err := cluster.LoadIdentity(stateDir)
	if err != nil {
		return err
	}
	dir := filepath.Join(stateDir, "log")
	all, err := records(ctx, filepath.Join(dir, "history"))
	if err != nil {
		return err
	}
	var now atomic.Int64
	forged, err := raftlog.Open(ctx, raftlog.Config{
		Dir: dir + ".forged", Cluster: id.Cluster, Raft: cluster.RaftConfig(id), Logger: quiet, Clock: now.Load,
	})
	if err != nil {
		return err
	}
	for _, r := range all {
		e, err := edited(r.Event, edit)
		if err == nil {
			now.Store(e.TimeUnixNs)
			_, err = forged.Append(ctx, e)
		}
		if err != nil {
			return errors.Join(err, forged.Close(ctx))
		}
	}
	if err := forged.Close(ctx); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(dir), os.Rename(dir+".forged", dir))
}

// History is like Log, but changes only the history and not Raft's files.
func History(ctx context.Context, stateDir string, edit func(*eventpb.Event)) error {
	dir := filepath.Join(stateDir, "log", "history")
	all, err := records(ctx, dir)
	if err != nil {
		return err
	}
	var chain log.Hash
	for i := range all {
		r := &all[i]
		e, err := edited(r.Event, edit)
		if err == nil {
			r.Event, err = log.Marshal(e)
		}
		if err != nil {
			return err
		}
		chain = log.Next(chain, log.Leaf(r.Event))
		r.Chain = chain
	}
	forged, err := history.Open(dir+".forged", 0, quiet)
	if err == nil {
		err = errors.Join(forged.Append(all), forged.Close(), os.RemoveAll(dir), os.Rename(dir+".forged", dir))
	}
	return err
}

// Entries changes events only in Raft's log, and not in the history.
func Entries(stateDir string, edit func(*eventpb.Event)) error {
	dir := filepath.Join(stateDir, "log", "wal")
	old, err := wal.Open(dir, quiet)
	if err != nil {
		return err
	}
	forged, err := wal.Open(dir+".forged", quiet)
	if err != nil {
		return errors.Join(err, old.Close())
	}
	first, _ := old.FirstIndex()
	last, err := old.LastIndex()
	for index := first; err == nil && index <= last; index++ {
		err = editEntry(old, forged, index, edit)
	}
	return errors.Join(err, old.Close(), forged.Close(), os.RemoveAll(dir), os.Rename(dir+".forged", dir))
}

func editEntry(from, to *wal.Store, index uint64, edit func(*eventpb.Event)) error {
	entry := new(raft.Log)
	if err := from.GetLog(index, entry); err != nil {
		return err
	}
	if entry.Type == raft.LogCommand {
		events, groups, err := log.DecodeBatch(entry.Data)
		for i := range events {
			if err == nil {
				var e *eventpb.Event
				if e, err = edited(events[i], edit); err == nil {
					events[i], err = log.Marshal(e)
				}
			}
		}
		if err != nil {
			return err
		}
		entry.Data = log.EncodeBatch(events, groups...)
	}
	return to.StoreLogs([]*raft.Log{entry})
}

var rightDigest = regexp.MustCompile(`the rows have ([0-9a-f]{64})`)

// State changes the records of a state that View.WriteSnapshot has written. It gets the right digest from the
// error message of the reader.
func State(state []byte, edit func(*eventpb.SnapshotRecord)) ([]byte, error) {
	magic, rest := state[:8], state[8:]
	var frames [][]byte
	for {
		n, size := binary.Uvarint(rest)
		if size <= 0 {
			return nil, errors.New("the data is no frame")
		}
		if rest = rest[size:]; n == 0 {
			break
		}
		frames, rest = append(frames, rest[4:4+n]), rest[4+n:]
	}
	header := new(eventpb.SnapshotHeader)
	if err := log.UnmarshalMessage(frames[0], header); err != nil {
		return nil, err
	}
	for i, f := range frames[1:] {
		r := new(eventpb.SnapshotRecord)
		err := log.UnmarshalMessage(f, r)
		if err == nil {
			edit(r)
			frames[i+1], err = log.MarshalMessage(r)
		}
		if err != nil {
			return nil, err
		}
	}
	for range 2 {
		var err error
		if frames[0], err = log.MarshalMessage(header); err != nil {
			return nil, err
		}
		out := bytes.Clone(magic)
		for _, f := range frames {
			out = binary.AppendUvarint(out, uint64(len(f)))
			out = binary.LittleEndian.AppendUint32(out, log.Checksum(f))
			out = append(out, f...)
		}
		out = binary.LittleEndian.AppendUint64(append(out, 0), uint64(len(frames)-1))
		sum := sha256.Sum256(out)
		out = append(out, sum[:]...)
		_, err = fsm.ReadSnapshot(bytes.NewReader(out))
		if err == nil {
			return out, nil
		}
		told := rightDigest.FindStringSubmatch(err.Error())
		if told == nil {
			return nil, err
		}
		digest, err := log.ParseHash(told[1])
		if err != nil {
			return nil, err
		}
		header.Digest = digest[:]
	}
	return nil, errors.New("cannot correct the digest")
}

// Checkpoints changes all checkpoints of the history.
func Checkpoints(stateDir string, edit func(*eventpb.SnapshotRecord)) error {
	h, err := history.Open(filepath.Join(stateDir, "log", "history"), 0, quiet)
	if err != nil {
		return err
	}
	defer h.Close()
	for _, at := range h.Checkpoints() {
		r, err := h.OpenCheckpoint(at)
		if err != nil {
			return err
		}
		state, err := io.ReadAll(r)
		if err = errors.Join(err, r.Close()); err == nil {
			state, err = State(state, edit)
		}
		if err == nil {
			err = h.WriteCheckpoint(at, func(w io.Writer) error { _, err := w.Write(state); return err })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// RaftSnapshots changes the states with which an agent starts.
func RaftSnapshots(stateDir string, edit func(*eventpb.SnapshotRecord)) error {
	metas, err := filepath.Glob(filepath.Join(stateDir, "log", "snapshots", "*", "meta.json"))
	if err != nil || len(metas) == 0 {
		return fmt.Errorf("no snapshots: %w", err)
	}
	for _, meta := range metas {
		path := filepath.Join(filepath.Dir(meta), "state.bin")
		state, err := os.ReadFile(path)
		if err == nil {
			state, err = State(state, edit)
		}
		if err != nil {
			return err
		}
		b, err := os.ReadFile(meta)
		if err != nil {
			return err
		}
		var fields map[string]any
		if err := json.Unmarshal(b, &fields); err != nil {
			return err
		}
		sum := crc64.New(crc64.MakeTable(crc64.ECMA))
		sum.Write(state)
		fields["CRC"], fields["Size"] = sum.Sum(nil), len(state)
		if b, err = json.Marshal(fields); err != nil {
			return err
		}
		seal := fmt.Appendf(nil, "%x  meta.json\n", sha256.Sum256(b))
		if err := errors.Join(os.WriteFile(path, state, 0o600), os.WriteFile(meta, b, 0o600), os.WriteFile(meta+".sha256", seal, 0o600)); err != nil {
			return err
		}
	}
	return nil
}

// Snapshot changes the state in a file of `varve snapshot save`. If sign is not nil, it signs the file again.
func Snapshot(ctx context.Context, path string, edit func(*eventpb.SnapshotRecord), sign func(log.Hash) ([]byte, error)) ([]byte, error) {
	source, err := past.ReadSource(ctx, path)
	if err != nil {
		return nil, err
	}
	var state, out bytes.Buffer
	view := source.State.View()
	if err := view.WriteSnapshot(&state); err != nil {
		return nil, err
	}
	forged, err := State(state.Bytes(), edit)
	if err != nil {
		return nil, err
	}
	e, err := history.NewExporter(&out, source.Header, view.Chain())
	if err != nil {
		return nil, err
	}
	e.Sign = sign
	err = e.State(func(w io.Writer) error { _, err := w.Write(forged); return err })
	err = errors.Join(err, e.Close())
	return out.Bytes(), err
}
