package plugin

import (
	"debug/buildinfo"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// installLoopback installs the plugin under the name [Loopback] too, unless somebody else's file has that name. It
// makes a copy, because whoever installs the reference plugins later would write through a link into varve's plugin.
func (p *Installer) installLoopback() error {
	path := filepath.Join(p.BinDir, Loopback)
	_, err := os.Lstat(path)
	missing := errors.Is(err, fs.ErrNotExist)
	if !missing && !isOurProgram(path) {
		return err
	}
	if !missing {
		return p.installPlugin(Loopback)
	}
	// Link fails if another program has installed its file meanwhile.
	const staged = ".varve-" + Loopback
	if err := p.installPlugin(staged); err != nil {
		return err
	}
	if err = os.Link(filepath.Join(p.BinDir, staged), path); errors.Is(err, fs.ErrExist) {
		err = nil
	}
	return errors.Join(err, os.Remove(filepath.Join(p.BinDir, staged)))
}

// isOurProgram reports whether path is a regular file that was built from varve's source.
func isOurProgram(path string) bool {
	if st, err := os.Lstat(path); err != nil || !st.Mode().IsRegular() { // in doubt, it is somebody else's
		return false
	}
	info, err := buildinfo.ReadFile(path)
	return err == nil && strings.HasPrefix(info.Path, "github.com/varve-net/varve/")
}
