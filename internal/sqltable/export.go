package sqltable

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/varve-net/varve/internal/x/durable"
)

// stagingFolder has the files until all are complete. Engines do not read it.
const stagingFolder = ".varve-export-unfinished"

// Export writes the tables of one cluster into a folder.
type Export struct {
	*Writer
	dir    string
	lock   *os.File
	staged []stagedFile
}

type stagedFile struct {
	*os.File
	place File
}

func (f stagedFile) Close() error { return errors.Join(f.Sync(), f.File.Close()) }

// BeginExport creates and locks a folder. The caller must call [Export.Release].
func BeginExport(dir string) (*Export, error) {
	lock, err := durable.Lock(dir)
	if err != nil {
		return nil, fmt.Errorf("%w; name a folder that you may write, and that no other export is using", err)
	}
	e := &Export{dir: dir, lock: lock}
	e.Writer = NewWriter(e.create)
	if err := os.MkdirAll(filepath.Join(dir, stagingFolder), 0o700); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return e, nil
}

func (e *Export) create(place File) (io.WriteCloser, error) {
	path := filepath.Join(e.dir, stagingFolder, strconv.Itoa(len(e.staged)))
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	f := stagedFile{file, place}
	e.staged = append(e.staged, f)
	return f, nil
}

// HasEarlier reports whether the folder has an export of a cluster.
func (e *Export) HasEarlier(cluster string) bool { return len(e.existing(cluster, ExportPrefix)) > 0 }

// Commit puts the files in the place of the cluster's earlier export, and reports whether there was one. It deletes
// first, so a crash leaves no row twice. The coverage goes first and comes last, so it never promises too much.
func (e *Export) Commit(cluster string) (replaced bool, err error) {
	if err := e.Close(); err != nil {
		return false, err
	}
	if len(e.existing(cluster, ArchivePrefix)) > 0 {
		return false, fmt.Errorf("%s has the tables of this cluster's archive, so rows would appear twice; name another folder", e.dir)
	}
	earlier := e.existing(cluster, ExportPrefix)
	for _, path := range slices.Backward(earlier) {
		if err := os.Remove(path); err != nil {
			return false, err
		}
		_ = os.Remove(filepath.Dir(path)) // it stays if it has other files
	}
	slices.SortStableFunc(e.staged, func(x, y stagedFile) int {
		return slices.Index(Tables, x.place.Table) - slices.Index(Tables, y.place.Table)
	})
	for _, f := range e.staged {
		if err := move(f.Name(), filepath.Join(e.dir, f.place.Path(cluster, ExportPrefix))); err != nil {
			return false, err
		}
	}
	return len(earlier) > 0, nil
}

func move(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o750); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(to))
}

// existing returns the paths of a cluster's files with a prefix, in the order of [Tables].
func (e *Export) existing(cluster, prefix string) (paths []string) {
	for _, table := range Tables {
		dir := filepath.Join(e.dir, ClusterFolder(table, cluster))
		names, _ := fs.Glob(os.DirFS(dir), "day=*/"+prefix+"-*[0-9].parquet") // the pattern is valid
		for _, name := range names {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}

// Release deletes the files that were not committed, and unlocks the folder.
func (e *Export) Release() error {
	for _, f := range e.staged {
		_ = f.File.Close() // those that were committed are closed already
	}
	return errors.Join(os.RemoveAll(filepath.Join(e.dir, stagingFolder)), e.lock.Close())
}
