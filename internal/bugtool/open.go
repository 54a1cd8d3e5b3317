package bugtool

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// Archive is an archive whose log and flows were unpacked into a temporary folder.
type Archive struct {
	Log   string // file with the exported log
	Flows string // folder with the flow record; "" if the archive has none
	dir   string
}

// Close removes the folder.
func (o *Archive) Close() error { return os.RemoveAll(o.dir) }

// Open unpacks the log and the flows of an archive. It returns nil if the file is not an archive.
func Open(name string) (*Archive, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	packed := bufio.NewReader(f)
	if begin, err := packed.Peek(2); err != nil || begin[0] != 0x1f || begin[1] != 0x8b {
		return nil, nil //nolint:nilerr,nilnil // the caller tries other kinds of file, and reports what is wrong
	}
	unpacked, err := gzip.NewReader(packed)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	dir, err := os.MkdirTemp("", "varve-bugtool-")
	if err != nil {
		return nil, err
	}
	o := &Archive{dir: dir}
	if err := o.unpack(tar.NewReader(unpacked)); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), o.Close())
	}
	return o, nil
}

func (o *Archive) unpack(files *tar.Reader) error {
	for {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		// Only two fixed names are unpacked, so no file can be written outside of the folder.
		_, name, _ := strings.Cut(h.Name, "/")
		to := filepath.Join(o.dir, filepath.FromSlash(name))
		switch name {
		case logFile:
			o.Log = to
		case flowsFile:
			o.Flows = filepath.Dir(to)
		default:
			continue
		}
		if err := save(to, io.LimitReader(files, maxPart)); err != nil {
			return err
		}
	}
	if o.Log == "" {
		return errors.New("this archive has no log; only archives of `varve bugtool` work here")
	}
	return nil
}

func save(name string, from io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, from)
	return errors.Join(err, f.Close())
}
