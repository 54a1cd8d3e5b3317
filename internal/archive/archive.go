package archive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

var (
	// ErrRefused is in the error of a [Writer] whose log is not the newest one of the archive.
	ErrRefused = errors.New("takes nothing from this node")
	// ErrInUse is returned by [Archive.AwaitSilence] if a cluster writes to the archive.
	ErrInUse = errors.New("belongs to a cluster that is running")

	// errCold is returned by a store for an object that a lifecycle rule has moved to a storage class like Glacier.
	errCold = errors.New("its storage class does not let it be read")
)

// root is the folder that has all objects. Its number is the version of the format.
const root = "varve-archive-1"

// entry is what a listing says about an object.
type entry struct {
	size    int64
	version string // changes when somebody writes other bytes; empty if the server does not tell
}

// store keeps objects. Keys are relative to root. Errors have a remedy, but neither place nor key.
type store interface {
	// list returns the objects by key. It may leave out those that sort before after.
	list(ctx context.Context, after string) (map[string]entry, error)
	// entries returns what is directly in a folder, "" or "NAME/": objects, and folders as "NAME/".
	entries(ctx context.Context, dir string) (map[string]entry, error)
	// beside returns the store for another folder than root.
	beside(root string) store
	// get returns an error that wraps fs.ErrNotExist if only the object is missing.
	get(ctx context.Context, key string) ([]byte, error)
	// put and remove return a deniedError if the store does not allow the change.
	put(ctx context.Context, key string, data []byte) error
	// putNew is like put, but fails if the object exists. Some servers cannot tell.
	putNew(ctx context.Context, key string, data []byte) error
	// remove also succeeds if there is no such object.
	remove(ctx context.Context, key string) error
}

// Archive is a place for the copy of one cluster's log. It is safe for concurrent use.
type Archive struct {
	location string
	query    string // the parameters of location, with "?"
	root     string // the folder of store
	branch   string // the name of the branch to read; empty: the newest
	store    store
}

// Is reports whether a location names an archive, and not another kind of file or folder.
func Is(location string) bool {
	if strings.Contains(location, "://") || filepath.Base(filepath.Dir(filepath.Clean(location))) == root {
		return true
	}
	info, err := os.Stat(filepath.Join(location, root))
	return err == nil && info.IsDir()
}

// Open returns the archive at s3://BUCKET/PREFIX[?addressing=STYLE&kms-key=KEY], or in a folder. Readers may also name
// a branch in it. Open only checks the form of the location.
func Open(location string) (*Archive, error) {
	a := &Archive{location: location, root: root}
	b := &bucket{addressing: addressingAuto}
	if base, query, ok := strings.Cut(location, "?"); ok && strings.Contains(base, "://") {
		a.location, a.query, location = base, "?"+query, base
		if err := b.setParameters(query); err != nil {
			return nil, err
		}
	}
	if location != "/" && !strings.HasSuffix(location, "://") {
		a.location = strings.TrimSuffix(location, "/")
	}
	if base, name, ok := strings.Cut(a.location, "/"+root+"/"); ok {
		a.location, a.branch = base, strings.Trim(name, "/")
	}
	scheme, path, isURL := strings.Cut(a.location, "://")
	name, prefix, _ := strings.Cut(path, "/")
	switch {
	case !isURL:
		a.store = folder{a.location, root, &share{etc: "/etc"}}
	case scheme != "s3" || name == "" || strings.ContainsAny(name, "@:"):
		return nil, errors.New(
			"give s3://BUCKET/PREFIX or a folder; endpoint and credentials come from the environment, such as AWS_ENDPOINT_URL",
		)
	default:
		b.name, b.given = name, strings.TrimLeft(prefix+"/", "/")
		a.store = &s3Store{bucket: b, root: root}
	}
	return a, nil
}

// Check returns an error if an agent cannot use a location.
func Check(location string) error {
	a, err := Open(location)
	switch {
	case err != nil:
		return err
	case a.branch != "":
		return fmt.Errorf("%s is a part of an archive; give %s", location, a)
	case !strings.Contains(location, "://") && !filepath.IsAbs(location):
		return fmt.Errorf("%q; give s3://BUCKET/PREFIX, or the absolute path of a folder", location)
	}
	return nil
}

// String returns the location.
func (a *Archive) String() string { return a.location }

// beside returns the objects in another folder than root.
func (a *Archive) beside(root string) *Archive {
	return &Archive{location: a.location, root: root, store: a.store.beside(root)}
}

// url returns the full name of an object or a branch.
func (a *Archive) url(key string) string { return a.location + "/" + a.root + "/" + key }

// requestTimeout is the time limit of a request without a large body.
const requestTimeout = 20 * time.Second

// within limits a request that carries size bytes. It allows for a link of 100 kB/s.
func within(ctx context.Context, size int64) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, requestTimeout+time.Duration(size/100_000)*time.Second)
}

func (a *Archive) get(ctx context.Context, key string, size int64) ([]byte, error) {
	ctx, cancel := within(ctx, size)
	defer cancel()
	data, err := a.store.get(ctx, key)
	return data, a.explain("read", key, err)
}

func (a *Archive) put(ctx context.Context, key string, data []byte) error {
	ctx, cancel := within(ctx, int64(len(data)))
	defer cancel()
	return a.explain("write", key, a.store.put(ctx, key, data))
}

func (a *Archive) remove(ctx context.Context, key string) error {
	ctx, cancel := within(ctx, 0)
	defer cancel()
	return a.explain("delete", key, a.store.remove(ctx, key))
}

func (a *Archive) explain(action, key string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %s: %w", action, a.url(key), err)
}
