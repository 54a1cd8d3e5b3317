package charts

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// MaxBytes is the size of a chart with its subcharts, unpacked.
const MaxBytes = 100 << 20

// fileCost is what each file counts for beside its content.
const fileCost = 4 << 10

// ErrTooLarge is returned for a chart past [MaxBytes].
var ErrTooLarge = fmt.Errorf("the chart is larger than the limit of %d MiB", MaxBytes>>20)

// Files are those of a chart, by their paths in it. Subcharts are unpacked.
type Files map[string][]byte

// Budget counts the bytes of a chart.
type Budget struct{ spent int }

// Spend counts a file or a folder. It returns [ErrTooLarge] past the limit.
func (b *Budget) Spend(size int) error {
	b.spent += size + fileCost
	if b.spent > MaxBytes {
		return ErrTooLarge
	}
	return nil
}

var packedSubchart = regexp.MustCompile(`^(charts/[^/]+/)*charts/[^/]+\.tgz$`)

// Add adds a file, or the files of a packed subchart.
func (f Files) Add(name string, data []byte, budget *Budget) error {
	if err := budget.Spend(len(data) + len(name)); err != nil {
		return err
	}
	if packedSubchart.MatchString(name) {
		return f.unpack(name+".d", data, budget)
	}
	f[name] = data
	return nil
}

// Unpack returns the files of a packed chart.
func Unpack(archive []byte) (Files, error) {
	files := Files{}
	if err := files.unpack("", archive, &Budget{}); err != nil {
		return nil, fmt.Errorf("the archive of the chart: %w", err)
	}
	return files, nil
}

func (f Files) unpack(dir string, archive []byte, budget *Budget) error {
	unzipped, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return err
	}
	entries := tar.NewReader(io.LimitReader(unzipped, 2*MaxBytes))
	for {
		header, err := entries.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		_, name, _ := strings.Cut(strings.ReplaceAll(header.Name, `\`, "/"), "/")
		switch {
		case header.Typeflag != tar.TypeReg, name == ".helmignore": // it has done its work
			continue
		case !filepath.IsLocal(name):
			return fmt.Errorf("%.200q is outside of the chart", header.Name)
		case header.Size > MaxBytes:
			return ErrTooLarge
		}
		data, err := io.ReadAll(entries)
		if err != nil {
			return err
		}
		if err := f.Add(path.Join(dir, name), data, budget); err != nil {
			return err
		}
	}
}

// Dependency is a chart that another one needs.
type Dependency struct {
	Name       string `json:"name"`
	Version    string `json:"version"`
	Repository string `json:"repository"`
}

// Metadata is what Chart.yaml says.
type Metadata struct {
	Name         string       `json:"name"`
	Version      string       `json:"version"`
	Type         string       `json:"type"`
	Dependencies []Dependency `json:"dependencies"`
}

// Metadata reads Chart.yaml. It returns only the dependencies that the folder charts lacks, with their locked versions.
func (f Files) Metadata() (Metadata, error) {
	var own, lock Metadata
	err := errors.Join(f.decode(&own, "Chart.yaml", "requirements.yaml"), f.decode(&lock, "Chart.lock", "requirements.lock"))
	if err != nil {
		return own, err
	}
	present := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if matches, _ := path.Match("charts/*/Chart.yaml", name); matches { // the pattern is valid
			var sub Metadata
			if err := f.decode(&sub, name); err != nil {
				return own, err
			}
			present[sub.Name] = true
		}
	}
	var missing []Dependency
	for i, d := range own.Dependencies {
		if present[d.Name] {
			continue
		}
		if lock.Dependencies != nil {
			if i >= len(lock.Dependencies) || !d.allows(lock.Dependencies[i]) {
				return own, fmt.Errorf("the lock file does not fit the dependency %.200q, until you run `helm dependency update`", d.Name)
			}
			d.Version = lock.Dependencies[i].Version
		}
		if !slices.Contains(missing, d) { // aliases share a chart
			missing = append(missing, d)
		}
	}
	own.Dependencies = missing
	return own, nil
}

func (d Dependency) allows(locked Dependency) bool {
	sameVersion := strings.TrimPrefix(d.Version, "v") == strings.TrimPrefix(locked.Version, "v")
	return d.Name == locked.Name && (sameVersion || !exactVersion.MatchString(d.Version))
}

func (f Files) decode(to *Metadata, names ...string) error {
	for _, name := range names {
		if err := unmarshal(f[name], to); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
