package netspace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/datapath"
)

// Sysctl is a file below /proc/sys/net with the value that it should have.
type Sysctl struct{ File, Value string }

// Want returns a Sysctl.
func Want(file, value string) Sysctl { return Sysctl{file, value} }

// SetSysctls writes the settings that differ, inside the namespace.
func (n *Namespace) SetSysctls(settings []Sysctl) error {
	return n.Do(func() error {
		for _, s := range settings {
			if err := s.Set(); err != nil {
				return fmt.Errorf("network namespace %s: sysctl %s=%s: %w", n.Path, strings.ReplaceAll(s.File, "/", "."), s.Value, err)
			}
		}
		return nil
	})
}

// Set writes the file if its value differs. It does not use package os, which checks for
// each file whether it can be polled: an interface has twenty of these files.
func (s Sysctl) Set() error {
	path := filepath.Join("/proc/sys/net", s.File)
	now := make([]byte, 64)
	if fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil { // else the write reports it
		n, err := unix.Read(fd, now)
		unix.Close(fd)
		if err == nil && strings.TrimSpace(string(now[:n])) == s.Value {
			return nil
		}
	}
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.EROFS) { // in a container. Any mount of procfs shows the namespace of the calling thread
		fd, err = unix.Open("/host"+path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
		if errors.Is(err, unix.ENOENT) {
			err = fmt.Errorf("%w; mount the host's /proc/sys/net at /host/proc/sys/net", unix.EROFS)
		}
	}
	if err != nil {
		return err
	}
	_, err = unix.Write(fd, []byte(s.Value))
	return errors.Join(err, unix.Close(fd))
}

// SetIfPresent is like setSysctls, but skips interfaces that are gone.
func (n *Namespace) SetIfPresent(settings []Sysctl) error {
	for _, s := range settings {
		if err := n.SetSysctls([]Sysctl{s}); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// ReadSysctl returns a setting of the calling thread's namespace; empty: it does not exist.
func ReadSysctl(file string) string {
	value, _ := os.ReadFile(filepath.Join("/proc/sys/net", file)) // all are readable, so it is missing
	return strings.TrimSpace(string(value))
}

// SysctlIs reports whether a setting has a value.
func (n *Namespace) SysctlIs(file, value string) (is bool) {
	return n.Do(func() error { is = ReadSysctl(file) == value; return nil }) == nil && is
}

// SysctlDrift compares settings with their values. It reads them all on one thread.
func (n *Namespace) SysctlDrift(settings []Sysctl) (out []datapath.Drift, err error) {
	if len(settings) == 0 {
		return nil, nil
	}
	err = n.Do(func() error {
		for _, s := range settings {
			if value := ReadSysctl(s.File); value != "" && value != s.Value {
				out = append(out, datapath.Drift{
					Kind: datapath.DriftSysctl, Object: "net." + strings.ReplaceAll(s.File, "/", "."), What: fmt.Sprintf("is %s, want %s", value, s.Value),
				})
			}
		}
		return nil
	})
	return out, err
}

// hasSysctl reports whether the file exists in the namespace.
func (n *Namespace) hasSysctl(file string) bool {
	return n.Do(func() error {
		_, err := os.Stat(filepath.Join("/proc/sys/net", file))
		return err
	}) == nil
}

// AddrGenNone is IN6_ADDR_GEN_MODE_NONE: the kernel adds no addresses to the interface by
// itself.
const AddrGenNone = 1

// IPv6Sysctls returns settings that prevent the kernel from adding addresses to an
// interface by itself.
func (n *Namespace) IPv6Sysctls(name string, enabled, forwarding bool) []Sysctl {
	dir := "ipv6/conf/" + name + "/"
	if !n.hasSysctl(dir + "disable_ipv6") {
		return nil // the kernel has no IPv6; if IPv6 is needed, adding the address will fail
	}
	if !enabled {
		// Setting disable_ipv6 for all interfaces would switch IPv6 on here.
		return []Sysctl{Want(dir+"disable_ipv6", "1"), Want(dir+"accept_ra", "0")}
	}
	f := "0"
	if forwarding {
		f = "1"
	}
	return []Sysctl{
		Want(dir+"disable_ipv6", "0"),
		Want(dir+"addr_gen_mode", strconv.Itoa(AddrGenNone)),
		Want(dir+"accept_dad", "0"), Want(dir+"dad_transmits", "0"),
		Want(dir+"accept_ra", "0"), Want(dir+"autoconf", "0"),
		Want(dir+"accept_redirects", "0"), Want(dir+"proxy_ndp", "0"), Want(dir+"forwarding", f),
	}
}

// SourceFilter returns the rp_filter that counts for an interface of the calling thread's namespace: the higher one
// of its own and that for all. It is empty if the interface is gone.
func SourceFilter(name string) string {
	all, err := os.ReadFile("/proc/sys/net/ipv4/conf/all/rp_filter")
	own, gone := os.ReadFile("/proc/sys/net/ipv4/conf/" + name + "/rp_filter")
	if err != nil || gone != nil {
		return ""
	}
	return strings.TrimSpace(max(string(all), string(own)))
}

// LooseFilter returns the setting that makes the rp_filter of an interface loose.
func LooseFilter(name string) Sysctl { return Want("ipv4/conf/"+name+"/rp_filter", "2") }
