package bpf

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/features"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// socketHooks are the hooks of a cgroup where services are translated, with their programs.
// The pin has the name of the hook. Programs that translate a backend's address back come
// before those that translate to a backend, so that no process sees the address of a
// backend.
var socketHooks = []struct {
	name, program string
	attach        ebpf.AttachType
}{
	{"release", "service_release", ebpf.AttachCgroupInetSockRelease},
	{"recvmsg4", "service_recvmsg4", ebpf.AttachCGroupUDP4Recvmsg},
	{"recvmsg6", "service_recvmsg6", ebpf.AttachCGroupUDP6Recvmsg},
	{"getpeername4", "service_getpeername4", ebpf.AttachCgroupInet4GetPeername},
	{"getpeername6", "service_getpeername6", ebpf.AttachCgroupInet6GetPeername},
	{"connect4", "service_connect4", ebpf.AttachCGroupInet4Connect},
	{"connect6", "service_connect6", ebpf.AttachCGroupInet6Connect},
	{"sendmsg4", "service_sendmsg4", ebpf.AttachCGroupUDP4Sendmsg},
	{"sendmsg6", "service_sendmsg6", ebpf.AttachCGroupUDP6Sendmsg},
}

// Sockets contains the programs that translate services at the sockets of a cgroup's
// processes.
type Sockets struct {
	dir        string
	collection *ebpf.Collection
}

// LoadSockets loads the programs, with the maps of o.
func (o *Objects) LoadSockets() (*Sockets, error) {
	spec, err := loadSocket()
	if err != nil {
		return nil, fmt.Errorf("embedded object: %w", err)
	}
	explains := features.HaveProgramHelper(ebpf.CGroupSockAddr, asm.FnSetRetval) == nil
	if err := spec.Variables["can_explain"].Set(explains); err != nil {
		return nil, fmt.Errorf("programs at the socket: %w", err)
	}
	s := &Sockets{dir: filepath.Join(o.dir, "sockets")}
	if s.collection, err = o.loadSharingMaps(spec); err != nil {
		return nil, fmt.Errorf("programs at the socket: %w", err)
	}
	return s, nil
}

// loadSharingMaps loads another object file with the maps of o, by name. Maps that o does not
// have are created and pinned beside them.
func (o *Objects) loadSharingMaps(spec *ebpf.CollectionSpec) (*ebpf.Collection, error) {
	options := ebpf.CollectionOptions{MapReplacements: map[string]*ebpf.Map{}}
	shared := o.Maps()
	for name, m := range spec.Maps {
		if has := shared[name]; has != nil {
			options.MapReplacements[name] = has
			m.MaxEntries, m.Flags = has.MaxEntries(), has.Flags()
		} else if o.dir != "" && name[0] != '.' && !unpinnedMaps[name] { // such as .rodata
			m.Pinning = ebpf.PinByName
			options.Maps.PinPath = filepath.Join(o.dir, "maps")
		}
	}
	c, err := loadCollection(spec, options)
	if errors.Is(err, ebpf.ErrMapIncompatible) {
		return nil, fmt.Errorf("%w: %w", ErrIncompatiblePin, err)
	}
	return c, err
}

// Maps returns the programs' maps by name. They are valid until Close.
func (s *Sockets) Maps() map[string]*ebpf.Map { return s.collection.Maps }

// Close releases the resources of this process. Attached programs stay.
func (s *Sockets) Close() { s.collection.Close() }

// Attach attaches the programs to a cgroup2 and pins them. They apply to the sockets of all
// processes in it and in the cgroups below. Our old programs are replaced one by one
// without a gap. If they are attached to another cgroup, they are detached from it. It can
// be repeated.
func (s *Sockets) Attach(cgroup string) error {
	id, err := cgroupID(cgroup)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return fmt.Errorf("pin directory: %w", err)
	}
	for _, h := range socketHooks {
		if err := attachCgroup(cgroup, id, filepath.Join(s.dir, h.name), h.attach, s.collection.Programs[h.program]); err != nil {
			return fmt.Errorf("cgroup %s: %s: %w", cgroup, h.name, err)
		}
	}
	return nil
}

// Attached reports whether all programs are attached to a cgroup. If that cannot be read, it returns false, and
// [Sockets.Attach] says why.
func (s *Sockets) Attached(cgroup string) bool {
	id, err := cgroupID(cgroup)
	if err != nil {
		return false
	}
	for _, h := range socketHooks {
		l, err := link.LoadPinnedLink(filepath.Join(s.dir, h.name), nil)
		if err != nil {
			return false
		}
		info, err := l.Info()
		if errors.Join(err, l.Close()) != nil || info.Cgroup() == nil || info.Cgroup().CgroupId != id {
			return false
		}
	}
	return true
}

func attachCgroup(cgroup string, id uint64, pin string, at ebpf.AttachType, program *ebpf.Program) error {
	replaced, err := replaceCgroupProgram(pin, id, program)
	if err != nil || replaced {
		return err
	}
	l, err := link.AttachCgroup(link.CgroupOptions{Path: cgroup, Attach: at, Program: program})
	if err != nil {
		return err
	}
	// If a link is closed without a pin, the kernel detaches it.
	return errors.Join(l.Pin(pin), l.Close())
}

// replaceCgroupProgram replaces the program of a pinned link if the link belongs to that
// cgroup. Otherwise it removes the link.
func replaceCgroupProgram(pin string, cgroup uint64, program *ebpf.Program) (bool, error) {
	l, err := link.LoadPinnedLink(pin, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("pin %s: %w", pin, err)
	}
	defer l.Close()
	info, err := l.Info()
	if err != nil {
		return false, fmt.Errorf("pin %s: %w", pin, err)
	}
	if on := info.Cgroup(); on != nil && on.CgroupId == cgroup {
		return true, l.Update(program)
	}
	return false, errors.Join(l.Detach(), os.Remove(pin))
}

// DetachSockets detaches the programs from their cgroup, beginning with those that
// translate to a backend. If there are none, that is no error.
func (o *Objects) DetachSockets() error { return detachSockets(o.dir) }

func detachSockets(layout string) error {
	for i := range socketHooks {
		if err := detachCgroup(filepath.Join(layout, "sockets", socketHooks[len(socketHooks)-1-i].name)); err != nil {
			return err
		}
	}
	return nil
}

// detachCgroup detaches a program from its cgroup. A missing pin is no error.
func detachCgroup(pin string) error {
	l, err := link.LoadPinnedLink(pin, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = errors.Join(l.Detach(), os.Remove(pin), l.Close())
	}
	if err != nil {
		return fmt.Errorf("pin %s: %w", pin, err)
	}
	return nil
}

// cgroupID returns the number with which the kernel identifies a folder of a cgroup2: its
// inode.
func cgroupID(path string) (uint64, error) {
	var at unix.Statfs_t
	if err := unix.Statfs(path, &at); err != nil {
		return 0, fmt.Errorf("cgroup %s: %w", path, err)
	}
	if int64(at.Type) != unix.CGROUP2_SUPER_MAGIC { //nolint:unconvert // 32 bits on other architectures
		return 0, fmt.Errorf("cgroup %s: %w", path, ErrNotCgroup2)
	}
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return 0, fmt.Errorf("cgroup %s: %w", path, err)
	}
	return st.Ino, nil
}
