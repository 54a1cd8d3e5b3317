package boot

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// file names a file of the state directory in a way that outlasts new segments and snapshots.
type file struct {
	kind   string // its path, with N for a number
	oldest bool   // false: the newest of its kind
	marker bool   // it has no content
}

func (f file) String() string {
	name := strings.ReplaceAll(f.kind, "/", ":")
	if f.oldest {
		name += ",oldest"
	}
	return name
}

// find returns the path of the file.
func (f file) find(t *testing.T, dir string) string {
	paths := pathsByKind(t, dir)[f.kind]
	if len(paths) == 0 {
		t.Fatalf("%s has no %s", dir, f.kind)
	}
	if f.oldest {
		return paths[0]
	}
	return paths[len(paths)-1]
}

type damage struct {
	name  string
	apply func(path string) error
}

func (f file) damages() []damage {
	missing := damage{"missing", os.Remove}
	if f.marker {
		return []damage{missing}
	}
	return []damage{{"cut", cutInHalf}, {"empty", func(path string) error { return os.Truncate(path, 0) }}, missing}
}

// cutInHalf keeps half of the content. Zeros with which a file was filled in advance do not count.
func cutInHalf(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.Truncate(path, int64(len(strings.TrimRight(string(content), "\x00"))/2))
}

var number = regexp.MustCompile(`\d{20}(-\w+){4}|\d{20}|\d+-\d+-\d+`)

// pathsByKind returns the files in a directory, the oldest of each kind first.
func pathsByKind(t *testing.T, dir string) map[string][]string {
	all := map[string][]string{}
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // the agent has just removed it
			return nil
		}
		if err == nil && e.Type().IsRegular() {
			kind := number.ReplaceAllString(path, "N")
			all[kind] = append(all[kind], filepath.Join(dir, path))
		}
		return err
	}))
	for _, paths := range all {
		slices.SortStableFunc(paths, func(a, b string) int { return cmp.Compare(len(a), len(b)) }) // snapshots have no leading zeros
	}
	return all
}

// listFiles returns the files of the node. Its boot without any damage is the control.
func (s *site) listFiles(t *testing.T) (files []file) {
	s.awaitFile(t, file{kind: "heads-of-others"})
	s.powerOff(t)
	all := pathsByKind(t, s.node.State())
	for _, kind := range slices.Sorted(maps.Keys(all)) {
		info, err := os.Stat(all[kind][0])
		must(t, err)
		files = append(files, file{kind: kind, marker: info.Size() == 0})
		if len(all[kind]) > 1 {
			files = append(files, file{kind: kind, oldest: true})
		}
	}
	s.boot(t)
	s.wantClosedPort(t)
	s.wantRecovery(t)
	return files
}

// awaitFile appends events until the node has a file.
func (s *site) awaitFile(t *testing.T, f file) {
	if f.kind == "heads" || strings.HasPrefix(f.kind, "flows/") {
		return // an agent writes them when it stops
	}
	s.await(t, f.kind, func(ctx context.Context) error {
		if len(pathsByKind(t, s.node.State())[f.kind]) > 0 {
			return nil
		}
		return errors.Join(fs.ErrNotExist, appendNote(ctx, s.founder, 1))
	})
}
