package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/varve-net/varve/internal/x/durable"
)

// folder is a store in a directory.
type folder struct {
	dir, root string
	share     *share
}

func (f folder) path(key string) string { return filepath.Join(f.dir, f.root, key) }

func (f folder) beside(root string) store { return folder{f.dir, root, f.share} }

// in calls do, but does not wait for it after ctx has ended. A network file system can hang for ever.
func in[T any](ctx context.Context, f folder, do func() (T, error)) (none T, _ error) {
	var result T
	done := make(chan error, 1)
	go func() {
		if err := f.share.check(f.dir); err != nil {
			done <- errors.New(err.Error()) // callers must not take it for a missing object
			return
		}
		var err error
		result, err = do()
		if err != nil {
			err = fmt.Errorf("%w; check the folder's permissions and free space", err)
		}
		if errors.Is(err, fs.ErrPermission) {
			err = deniedError{err}
		}
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return none, fmt.Errorf("%w; check the folder's file system", ctx.Err())
	}
}

func (f folder) list(ctx context.Context, after string) (map[string]entry, error) {
	ctx, cancel := within(ctx, 0)
	defer cancel()
	return in(ctx, f, func() (map[string]entry, error) {
		entries := map[string]entry{}
		return entries, fs.WalkDir(os.DirFS(f.path("")), ".", func(key string, e fs.DirEntry, err error) error {
			allBefore := key != "." && key < after && !strings.HasPrefix(after, key+"/")
			switch {
			case err != nil:
			case e.IsDir() && allBefore:
				return fs.SkipDir
			case !e.IsDir() && key > after && !strings.HasPrefix(e.Name(), "."): // a file that is being written begins with a dot
				var info fs.FileInfo
				info, err = e.Info()
				if err == nil {
					entries[key] = entryOf(info)
				}
			}
			return ignoreMissing(err)
		})
	})
}

func (f folder) entries(ctx context.Context, dir string) (map[string]entry, error) {
	ctx, cancel := within(ctx, 0)
	defer cancel()
	return in(ctx, f, func() (map[string]entry, error) {
		entries := map[string]entry{}
		all, err := os.ReadDir(f.path(dir))
		for _, e := range all {
			switch info, err := e.Info(); {
			case ignoreMissing(err) != nil:
				return nil, err
			case e.IsDir():
				entries[e.Name()+"/"] = entry{}
			case err == nil:
				entries[e.Name()] = entryOf(info)
			}
		}
		return entries, ignoreMissing(err)
	})
}

func (f folder) get(ctx context.Context, key string) ([]byte, error) {
	return in(ctx, f, func() ([]byte, error) { return os.ReadFile(f.path(key)) })
}

func (f folder) put(ctx context.Context, key string, data []byte) error {
	_, err := in(ctx, f, func() (any, error) {
		dir := f.dir // it must exist: it may be on a share that is not mounted
		for name := range strings.SplitSeq(filepath.Join(f.root, filepath.Dir(key)), "/") {
			dir = filepath.Join(dir, name)
			err := os.Mkdir(dir, 0o750)
			if err == nil {
				err = durable.SyncDir(filepath.Dir(dir))
			}
			if err != nil && !errors.Is(err, fs.ErrExist) {
				return nil, err
			}
		}
		return nil, durable.ReplaceShared(f.path(key), func(w io.Writer) error {
			_, err := w.Write(data)
			return err
		})
	})
	return err
}

func (f folder) remove(ctx context.Context, key string) error {
	_, err := in(ctx, f, func() (any, error) { return nil, ignoreMissing(os.Remove(f.path(key))) })
	return err
}

func entryOf(info fs.FileInfo) entry { return entry{info.Size(), info.ModTime().String()} }

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
