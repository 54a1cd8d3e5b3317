package raftlog

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

const (
	metaFile         = "meta.json" // the name that Raft uses
	checksumFile     = metaFile + ".sha256"
	damagedFile      = metaFile + ".damaged"
	unfinishedSuffix = ".tmp"     // of the folder into which Raft writes
	probeFile        = "permTest" // Raft tests with it that it can write
)

// newestSnapshot gives Raft access only to the newest snapshot. If Raft silently used an
// older one, the Raft log might not have all later entries.
type newestSnapshot struct {
	raft.SnapshotStore
	dir  string // directory with one folder for each snapshot
	stop func(error)
}

func openSnapshots(c *Config, stop func(error)) (newestSnapshot, error) {
	dir := filepath.Join(c.Dir, snapshotsDir)
	all, err := raft.NewFileSnapshotStoreWithLogger(c.Dir, 2, c.Raft.Logger)
	// Raft has created and removed probeFile. If it exists, the next start needs no free inode for that.
	cause := cmp.Or(os.MkdirAll(dir, 0o750), os.WriteFile(filepath.Join(dir, probeFile), nil, 0o600))
	if err != nil {
		err = cmp.Or(cause, err) // Raft's error does not wrap the errno
	}
	return newestSnapshot{all, dir, stop}, cmp.Or(err, removeUnfinished(dir), hideDamaged(dir))
}

// removeUnfinished removes the snapshots of a process that was killed while it wrote them. Raft only skips these.
func removeUnfinished(dir string) error {
	folders, err := os.ReadDir(dir)
	for _, f := range folders {
		if strings.HasSuffix(f.Name(), unfinishedSuffix) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, f.Name())))
		}
	}
	return err
}

// description is the content of metaFile.
type description struct {
	raft.SnapshotMeta
	CRC []byte
}

// readDescription returns the zero value if the file is malformed, or names another folder.
func readDescription(folder string) (description, error) {
	b, err := os.ReadFile(filepath.Join(folder, metaFile))
	if err != nil {
		return description{}, err
	}
	var d description
	if isOwn := json.Unmarshal(b, &d) == nil && d.ID == filepath.Base(folder); !isOwn {
		return description{}, nil
	}
	return d, nil
}

// hideDamaged makes Raft skip the snapshots that [Inspect] skips. Raft opens and removes the path that a description
// names: with an empty id, that is the directory of all snapshots.
func hideDamaged(dir string) error {
	folders, err := os.ReadDir(dir)
	for _, f := range folders {
		folder := filepath.Join(dir, f.Name())
		if d, unread := readDescription(folder); unread == nil && d.ID == "" {
			err = errors.Join(err, os.Rename(filepath.Join(folder, metaFile), filepath.Join(folder, damagedFile)))
		}
	}
	return err
}

func (s newestSnapshot) List() ([]*raft.SnapshotMeta, error) {
	all, err := s.SnapshotStore.List()
	if err != nil || len(all) == 0 {
		return nil, err
	}
	return all[:1], verifyMetaChecksum(filepath.Join(s.dir, all[0].ID))
}

// newest returns the zero value if there is none.
func (s newestSnapshot) newest() (raft.SnapshotMeta, error) {
	all, err := s.List()
	if err != nil || len(all) == 0 {
		return raft.SnapshotMeta{}, err
	}
	return *all[0], nil
}

// Create begins a snapshot. If it is older than the newest one, it is a late message, and
// Create returns an error.
func (s newestSnapshot) Create(version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	newest, err := s.newest()
	if err != nil {
		return nil, err
	}
	if index < newest.Index {
		return nil, fmt.Errorf("the snapshot ends at Raft entry %d, but the newest one here at %d", index, newest.Index)
	}
	sink, err := s.SnapshotStore.Create(version, index, term, members, membersIndex, t)
	if err != nil {
		return nil, err
	}
	return checksumSink{sink, filepath.Join(s.dir, sink.ID())}, nil
}

// checksumSink adds a checksum when a snapshot is complete. Raft has one for the state, but
// none for the file with the members.
type checksumSink struct {
	raft.SnapshotSink
	dir string
}

func (s checksumSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	sum, err := metaChecksum(s.dir)
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(s.dir, checksumFile), 0o600, func(w io.Writer) error {
		_, err := io.WriteString(w, sum)
		return err
	})
}

// verifyMetaChecksum accepts a snapshot without a checksum: an older version wrote it, or a crash
// came first. A checksum that was cut short must agree as far as it goes.
func verifyMetaChecksum(dir string) error {
	want, err := os.ReadFile(filepath.Join(dir, checksumFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	got, err := metaChecksum(dir)
	if err == nil && !strings.HasPrefix(got, string(want)) {
		err = &log.CorruptError{What: fmt.Sprintf("%s does not match %s; restore the directory from a copy", filepath.Join(dir, metaFile), checksumFile)}
	}
	return err
}

// metaChecksum returns the checksum in the format of `sha256sum`.
func metaChecksum(dir string) (string, error) {
	b, err := os.ReadFile(filepath.Join(dir, metaFile))
	return fmt.Sprintf("%x  %s\n", sha256.Sum256(b), metaFile), err
}

// Open checks the snapshot's checksum, because Raft only logs the error.
func (s newestSnapshot) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.SnapshotStore.Open(id)
	if err != nil {
		s.stop(&log.CorruptError{What: fmt.Sprintf("snapshot %s cannot be read (%v); restore the directory from a copy", id, err)})
	}
	return meta, r, err
}
