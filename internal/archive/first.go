package archive

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"

	"github.com/varve-net/varve/internal/x/durable"
)

// createFirst writes an object unless it exists, and returns the bytes of the one that counts. Some servers ignore the
// condition. So it looks first, and writes within the same time limit.
func (a *Archive) createFirst(ctx context.Context, key string, data []byte) ([]byte, error) {
	ctx, cancel := within(ctx, 2*int64(len(data)))
	defer cancel()
	there, err := a.store.get(ctx, key)
	if !errors.Is(err, fs.ErrNotExist) {
		return there, a.explain("read", key, err)
	}
	err = a.store.putNew(ctx, key, data)
	if err == nil {
		return data, nil
	}
	if there, failed := a.store.get(ctx, key); failed == nil { // else the error of the write counts
		return there, nil
	}
	return nil, a.explain("write", key, err)
}

func (s *s3Store) putNew(ctx context.Context, key string, data []byte) error {
	c, err := s.connect(ctx)
	if err != nil {
		return err
	}
	return writeError(s.writeEncrypted(ctx, c, func(e encryption) error {
		err := s.send(ctx, c, key, data, true, e)
		switch httpStatus(err) {
		case http.StatusBadRequest, http.StatusForbidden, http.StatusNotImplemented: // the server may not know the condition
			return s.send(ctx, c, key, data, false, e)
		}
		return err
	}))
}

func (f folder) putNew(ctx context.Context, key string, data []byte) error {
	hidden := path.Join(path.Dir(key), "."+rand.Text()+durable.Unfinished)
	if err := f.put(ctx, hidden, data); err != nil {
		return err
	}
	_, err := in(ctx, f, func() (any, error) {
		err := os.Link(f.path(hidden), f.path(key))
		if err != nil && !errors.Is(err, fs.ErrExist) { // the file system has no hard links
			err = os.Rename(f.path(hidden), f.path(key))
		}
		_ = os.Remove(f.path(hidden)) // nobody reads it
		if err != nil {
			return nil, err
		}
		return nil, durable.SyncDir(filepath.Dir(f.path(key)))
	})
	return err
}
