package dataplane

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/dataplane/internal/hostnet"
)

// Open loads the programs, and takes over the maps and links of an earlier run.
//
// Deprecated: Use [Load], then [Dataplane.TakeOver].
func Open(c Config) (*Dataplane, error) {
	d, err := Load(c)
	if err != nil {
		return nil, err
	}
	if err := d.TakeOver(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Destroy closes the Dataplane and removes all pinned objects from the kernel. It unmounts the bpffs if this
// Dataplane has mounted it. Remove interfaces with [Dataplane.RemoveInterface] first: any others stay without
// programs, and so without policy. No other method may run at the same time.
//
// Deprecated: Call [Dataplane.Close], then remove what [Leftovers] finds.
func (d *Dataplane) Destroy() error {
	dir := d.config.PinDir
	var errs []error
	if err := os.Remove(filepath.Join(dir, headPin)); !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	if !d.isClosed() {
		errs = append(errs, d.node.Do(func() error { return bpf.RemoveAll(dir) }))
	} else {
		errs = append(errs, bpf.RemoveAll(dir))
	}
	errs = append(errs, d.Close())
	if d.mounted {
		errs = append(errs, bpf.UnmountBPFFS(dir))
		d.mounted = false
	}
	return errors.Join(errs...)
}

// TeardownNode undoes [Dataplane.SetupNode]. The sysctls stay, because other software may need forwarding now. It
// can be repeated.
//
// Deprecated: Call [Dataplane.Close], then remove what [Leftovers] finds.
func (d *Dataplane) TeardownNode(s NodeSpec) error {
	err := errors.Join(d.interfaces.RemoveNodeSlave(), hostnet.Teardown(d.node.Namespace, s))
	if s.HostPrefix != "" {
		err = errors.Join(err, d.firewall.Remove(s))
	}
	return err
}
