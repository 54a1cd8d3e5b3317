package charts

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
)

// Source names a chart on a server.
type Source struct {
	// URL is that of a repository. Without a Name, it is that of the chart.
	URL, Name string
	// Version is a version, a range, or the digest of an OCI artifact. "" is the newest version.
	Version string
	// PlainHTTP says that an OCI registry has no TLS.
	PlainHTTP bool
}

var (
	validURL     = regexp.MustCompile(`^[A-Za-z0-9._~:/@%+=?&\[\]-]+$`)
	validName    = regexp.MustCompile(`^(\w[\w.-]*(/\w[\w.-]*)*)?$`)
	validVersion = regexp.MustCompile(`^([\w*^~<>=!][\w*^~<>=!.+|, -]*)?$`)
	exactVersion = regexp.MustCompile(`^v?\d+\.\d+\.\d+(-[\w.-]+)?(\+[\w.-]+)?$`)
	validDigest  = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)
)

// arguments checks the source, and returns how helm pull names it.
func (s Source) arguments() ([]string, error) {
	u, err := url.Parse(s.URL)
	wellFormed := err == nil && validURL.MatchString(s.URL) && u.Host != ""
	switch {
	case err == nil && u.User != nil:
		return nil, errors.New("the URL of the chart has credentials")
	case !wellFormed || !slices.Contains([]string{"http", "https", "oci"}, u.Scheme):
		return nil, fmt.Errorf("%.200q is no URL with http, https or oci", s.URL)
	case !validName.MatchString(s.Name):
		return nil, fmt.Errorf("%.200q is no name of a chart", s.Name)
	}
	var flags []string
	chart := s.URL
	switch {
	case s.Name == "":
	case u.Scheme == "oci":
		chart = strings.TrimSuffix(s.URL, "/") + "/" + s.Name
	default:
		chart = s.Name
		flags = append(flags, "--repo="+s.URL)
	}
	switch {
	case u.Scheme == "oci" && validDigest.MatchString(s.Version):
		chart += "@" + s.Version
	case !validVersion.MatchString(s.Version):
		return nil, fmt.Errorf("%.200q is no version of a chart", s.Version)
	case s.Version != "":
		flags = append(flags, "--version="+s.Version)
	}
	if u.Scheme == "oci" && s.PlainHTTP {
		flags = append(flags, "--plain-http")
	}
	return append(flags, "--", chart), nil
}

// fetch returns a chart from the cache or from its server. The caller must not change it.
func (h *Helm) fetch(ctx context.Context, s Source) (Files, error) {
	return once(&h.fetched, s, func() (Files, error) {
		args, err := s.arguments()
		if err != nil {
			return nil, err
		}
		isExact := exactVersion.MatchString(s.Version) || validDigest.MatchString(s.Version)
		cached := filepath.Join(h.cache, fmt.Sprintf("%x.tgz", sha256.Sum256(fmt.Appendf(nil, "%q", args))))
		if isExact {
			archive, _ := readArchive(cached) // a missing or damaged file is fetched again
			if files, err := Unpack(archive); err == nil {
				return files, nil
			}
		}
		archive, err := h.pull(ctx, args)
		if err != nil {
			return nil, err
		}
		files, err := Unpack(archive)
		if err == nil && isExact {
			err = store(cached, archive)
		}
		return files, err
	})
}

func (h *Helm) pull(ctx context.Context, args []string) ([]byte, error) {
	return h.inFolder(func(dir string) ([]byte, error) {
		destination := filepath.Join(dir, "pulled")
		if err := os.Mkdir(destination, 0o700); err != nil {
			return nil, err
		}
		if _, err := h.run(ctx, dir, append([]string{"pull", "--destination=" + destination}, args...)...); err != nil {
			return nil, err
		}
		entries, err := os.ReadDir(destination)
		if len(entries) != 1 {
			return nil, cmp.Or(err, fmt.Errorf("helm pull has written %d files instead of one", len(entries)))
		}
		return readArchive(filepath.Join(destination, entries[0].Name()))
	})
}

func readArchive(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return input.ReadBytes(f, input.MaxBytes)
}

// store writes a file of the cache. Another process sees all of it or nothing.
func store(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "partial-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }() // it is gone after the rename
	_, err = f.Write(data)
	if err = cmp.Or(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
