//go:build linux

package nodes

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/proxy"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/owned"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/log"
)

// Addresses returns those of the setting `join`, each as "HOST:PORT".
func Addresses(list string) []string {
	all := strings.Fields(strings.ReplaceAll(list, ",", " "))
	for i, address := range all {
		if _, _, err := net.SplitHostPort(address); err != nil {
			all[i] = net.JoinHostPort(strings.Trim(address, "[]"), trust.Port)
		}
	}
	return all
}

// IsShared reports whether the setting `join` can be that of all hosts: it has several addresses, or this host's own.
func IsShared(list, clusterAddress string) bool {
	all := Addresses(list)
	if len(all) != 1 {
		return len(all) > 1
	}
	host, number, _ := net.SplitHostPort(all[0])               // Addresses has added the port
	ownHost, ownNumber, _ := net.SplitHostPort(clusterAddress) // empty if it is off
	if number != ownNumber {
		return false
	}
	return host == ownHost || (ownHost == "" && isOwnHost(all[0]))
}

// isOwnHost reports whether "HOST:PORT" has this machine's name or one of its IP addresses. It sends no DNS query.
func isOwnHost(address string) bool {
	host, _, _ := net.SplitHostPort(address) // Addresses has added the port
	name, _ := os.Hostname()                 // an empty name matches no host
	all, _ := net.InterfaceAddrs()           // after an error, the address counts as another machine's
	return host == name || slices.ContainsFunc(all, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().String() == host
	})
}

// hostOf returns the host for a node's certificate.
func hostOf(view fsm.View, id cluster.Identity) string {
	if self, ok := view.NodeByServer(id.ServerID); ok {
		if host, _, err := net.SplitHostPort(self.PeerAddress); err == nil {
			return host
		}
	}
	return "localhost"
}

// DiskCaused reports whether a node has failed because the disk of its state directory is full or read-only.
func DiskCaused(stateDir string, err error) bool {
	is := func(cause error) bool { return errors.Is(err, cause) }
	return slices.ContainsFunc([]error{unix.ENOSPC, unix.EDQUOT, unix.EROFS, unix.EIO, log.ErrNoSpace}, is) && unwritable(stateDir, true) != ""
}

// unwritable says why a disk takes no writes, and what to do. A full one counts only with needsSpace.
func unwritable(stateDir string, needsSpace bool) string {
	const meanwhile = ", and the node continues by itself. " +
		"Until then it enforces what it has stored, but gets no changes and connects no containers"
	var disk unix.Statfs_t
	var refusal error
	if needsSpace {
		refusal = tryWrite(stateDir)
	}
	switch {
	case unix.Statfs(stateDir, &disk) != nil:
	case disk.Flags&unix.ST_RDONLY != 0, errors.Is(refusal, unix.EROFS):
		return fmt.Sprintf("%s is on a read-only file system; look for errors of the disk with `dmesg`, mount it read-write%s",
			stateDir, meanwhile)
	case !needsSpace:
	case system.FreeBytes(&disk) < durable.ReserveBytes, errors.Is(refusal, unix.EDQUOT):
		return fmt.Sprintf("the disk of %s is full; free some space, so that %d MiB are left%s", stateDir, durable.ReserveBytes>>20, meanwhile)
	case disk.Files > 0 && disk.Ffree < durable.ReserveFiles:
		return fmt.Sprintf("the disk of %s is full: it has no space for more inodes; delete some files%s", stateDir, meanwhile)
	}
	return ""
}

// tryWrite writes a file without a name. statfs shows no user's quota, nor that ext4 has stopped writing after an error.
func tryWrite(dir string) error {
	f, err := os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write([]byte{0})
	return errors.Join(err, f.Close())
}

// listFiles returns a text that changes whenever a file does that [JoinConfig.Read] needs.
func listFiles(stateDir string) string {
	var list strings.Builder
	_ = fs.WalkDir(os.DirFS(stateDir), ".", func(path string, e fs.DirEntry, err error) error { // it returns no error
		if err != nil || path == proxy.StateDir || strings.HasPrefix(path, asidePrefix) {
			return fs.SkipDir
		}
		if info, err := e.Info(); err == nil && !e.IsDir() && owned.State.Has(path) {
			fmt.Fprintln(&list, path, info.Size(), info.ModTime())
		}
		return nil
	})
	return list.String()
}
