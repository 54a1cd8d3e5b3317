package dataplane

import (
	"errors"

	"github.com/varve-net/varve/dataplane/internal/iface"
	"github.com/varve-net/varve/internal/model/datapath"
)

var (
	// ErrMapFull: a map has no room for the rows. Nothing that refers to them was changed,
	// so the old policy still applies completely. It is always inside a *FullError.
	ErrMapFull = datapath.ErrMapFull
	// ErrPinsBusy: another agent uses this directory of pins. Two agents would each delete
	// the rows and interfaces of the other.
	ErrPinsBusy = errors.New("another agent uses these BPF pins")
	// ErrPinsForeign: the pins, and the containers that use them, belong to the log of
	// another state directory.
	ErrPinsForeign = errors.New("BPF pins belong to another log")
	// ErrNoNamespace: the container's network namespace does not exist.
	ErrNoNamespace = datapath.ErrNoNamespace
	// ErrForeignInterface: an interface of that name exists, but was not made here.
	ErrForeignInterface = iface.ErrForeignInterface
	// ErrNotContainer: the network namespace is that of the node, or is already connected
	// to another network. We must not replace its default route.
	ErrNotContainer = iface.ErrNotContainer
	// ErrNoInterface: an expected interface does not exist.
	ErrNoInterface = datapath.ErrNoInterface
	// ErrNotAdoptable: policy cannot be applied to this kind of interface.
	ErrNotAdoptable = iface.ErrNotAdoptable
	// ErrByIPVLAN: an IPVLAN slave does not support the requested setting.
	ErrByIPVLAN = iface.ErrByIPVLAN
	// ErrOtherMode: the node's containers are connected in another mode than the configured
	// one.
	ErrOtherMode = iface.ErrOtherMode
	// ErrNoBigTCP: the kernel does not support BIG TCP for the requested family.
	ErrNoBigTCP = iface.ErrNoBigTCP
	// ErrEventsBusy: the ring buffer allows only one reader, and another one is reading.
	ErrEventsBusy = errors.New("another reader is reading the events")
)

// FullError says which map is too small, and by how much.
type FullError = datapath.FullError

// NetnsID identifies the current namespace at path, as "device:inode". All paths of a
// namespace give the same id. The error is ErrNoNamespace if there is none.
func NetnsID(path string) (string, error) { return datapath.NetnsID(path) }
