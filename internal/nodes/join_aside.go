//go:build linux

package nodes

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
)

// asidePrefix is how names of folders with old logs begin.
const asidePrefix = "before-joining-"

// setAside moves those of the files and folders that exist to a new folder, in this order, and returns that.
func setAside(stateDir string, names ...string) (string, error) {
	aside := filepath.Join(stateDir, asidePrefix+time.Now().UTC().Format("20060102T150405"))
	err := os.Mkdir(aside, 0o750)
	if errors.Is(err, fs.ErrExist) {
		aside, err = os.MkdirTemp(stateDir, filepath.Base(aside)+"_")
	}
	if err != nil {
		return "", err
	}
	for _, name := range names {
		to := filepath.Join(aside, name)
		if err := os.MkdirAll(filepath.Dir(to), 0o750); err != nil {
			return aside, err
		}
		if err := os.Rename(filepath.Join(stateDir, name), to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return aside, err
		}
	}
	return aside, nil
}

// moveAside moves everything in a directory to a new folder inside it. It moves the identity first. So after a
// crash there is never an identity without its log. It moves the log last, which shows that the work is not done.
func moveAside(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	names := []string{cluster.IdentityFile}
	for _, e := range entries {
		if !slices.Contains([]string{"log", member.JoinSeedFile, createFile}, e.Name()) && !strings.HasPrefix(e.Name(), asidePrefix) {
			names = append(names, e.Name())
		}
	}
	return setAside(dir, append(names, "log")...)
}

// wasMovedAside reports whether the machine has given up the identity of a server.
func wasMovedAside(stateDir, server string) bool {
	entries, _ := os.ReadDir(stateDir) // the caller has read files in it
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		id, _ := cluster.LoadIdentity(filepath.Join(stateDir, e.Name())) // most entries are no state directory
		return strings.HasPrefix(e.Name(), asidePrefix) && id.ServerID == server
	})
}
