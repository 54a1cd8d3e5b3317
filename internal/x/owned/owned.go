// Package owned tells the files that varve writes from those of others, so that a command removes only its own.
// Users name the directories, and may keep other files there, or name the wrong one.
package owned

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Layout describes the files and folders that varve writes in one kind of directory.
type Layout struct{ paths *regexp.Regexp }

// Parts of the expressions below. They match paths relative to the directory; that of a folder ends with a slash.
const (
	number  = `\d{20}`
	history = `history/(` + number + `\.(history((\.\d+)?\.damaged)?|checkpoint)|anchors|floor|bounded)?`
	log     = `(LOCK|original|copy\.json|raft\.db|older|` + history + `|wal(\.new)?/(progress|` + number +
		`\.wal(\.damaged)?)?|snapshots/(permTest|\d+-\d+-\d+(\.tmp)?/(meta\.json(\.sha256)?|state\.bin)?)?)?`
	journal = `(\.damaged)?/(` + number + `\.journal(\.next)?|lock)?`
	proxy   = `dns/(rules|failure|seed|starting\.lock|journal` + journal + `|(log|requests)/(dns(\.1|\.next)?\.jsonl)?)?`
	copies  = `flow-copies/([^/]+/(\.?` + number + `(-\w+){4}\.flows(\.\d+)?)?)?`
	backup  = `identity\.json|made-by-varve-log-backup|keys/((authority|node)\.pem|signing\.key)?|flows/(` + number +
		`\.summary)?|log(\.new)?/` + log
	state = backup + `|` + proxy + `|` + copies + `|facts` + journal + `|flows/(` +
		number + `\.(flows|summary))?|tables-[01]\.digests|heads(-of-others)?|` +
		`(apiservers|backup|epoch|fallback|gaps|host|jetstream|owner|pins|upgrade|voters|vocabularies)\.json|(authority|` +
		`node)\.pem|signing\.key(\.next)?|archive-in-use|create|follows|joined|join\.seed|port-opened|host-stays-open|defaults-of-0b9c3835`
)

// The kinds of directories.
var (
	// Log is the directory of package raftlog.
	Log = layout(log)
	// Backup is what `varve log backup` makes.
	Backup = layout(backup)
	// State is an agent's state directory, with the old ones that it has moved aside.
	State = layout(`before-joining-\w+/|(before-joining-\w+/)?(` + state + `)`)
	// BegunCopy is what `varve log follow` makes before its copy is complete.
	BegunCopy = layout(`incomplete|\.incomplete\.\d+|identity\.json|` + history)
)

// layout also accepts the suffix of a file that package durable is still writing.
func layout(paths string) Layout { return Layout{regexp.MustCompile(`^(` + paths + `)(\.new)?$`)} }

// Has reports whether varve writes the file with this relative path.
func (l Layout) Has(path string) bool { return l.paths.MatchString(path) }

// split returns the paths in dir, relative to it. own has a folder before its content. others does not have the
// content of its folders. A missing directory is empty. Links in it are not followed, and varve writes none.
func (l Layout) split(dir string) (own, others []string, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		if path == "." || err != nil {
			return err
		}
		ownFolder := e.IsDir() && l.paths.MatchString(path+"/")
		ownFile := e.Type().IsRegular() && l.paths.MatchString(path)
		if ownFolder || ownFile {
			own = append(own, path)
			return nil
		}
		others = append(others, path)
		if e.IsDir() {
			return fs.SkipDir
		}
		return nil
	})
	if _, missing := os.Stat(dir); errors.Is(missing, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		err = &fs.PathError{Op: "read", Path: dir, Err: err}
	}
	return own, others, err
}

// Others returns the files and folders in dir that varve has not written, as paths relative to dir.
func (l Layout) Others(dir string) ([]string, error) {
	_, others, err := l.split(dir)
	return slices.DeleteFunc(others, func(path string) bool { return path == lostAndFound }), err
}

// lostAndFound is the folder that a new ext4 file system has at its mount point.
const lostAndFound = "lost+found"

// Empty reports whether dir is missing, or has nothing but these names and the folder of a new file system.
func Empty(dir string, ignore ...string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.Name() != lostAndFound && !slices.Contains(ignore, e.Name())
	}), err
}

// Clear removes varve's files from dir, and its folders unless others have files in them. dir itself stays.
func (l Layout) Clear(dir string) error {
	own, others, err := l.split(dir)
	if err != nil {
		return err
	}
	for _, path := range slices.Backward(own) {
		if slices.ContainsFunc(others, func(other string) bool { return strings.HasPrefix(other, path+"/") }) {
			continue
		}
		if failed := os.Remove(filepath.Join(dir, path)); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// MoveOthers moves the files of others to the same paths in another directory. It replaces nothing there.
func (l Layout) MoveOthers(from, to string) error {
	others, err := l.Others(from)
	if err != nil {
		return err
	}
	for _, path := range others {
		source, target := filepath.Join(from, path), filepath.Join(to, path)
		if _, err := os.Lstat(target); err == nil { // else the rename reports it
			return &os.LinkError{Op: "move", Old: source, New: target, Err: fs.ErrExist}
		}
		if err := os.MkdirAll(filepath.Dir(target), 0o750); err != nil {
			return err
		}
		if err := os.Rename(source, target); err != nil {
			return err
		}
	}
	return nil
}
