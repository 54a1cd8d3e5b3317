package dataplane

import (
	"errors"

	"github.com/varve-net/varve/dataplane/internal/iface"
)

var (
	// ErrPinsBusy: another agent uses this directory of pins. Two agents would each delete
	// the rows and interfaces of the other.
	ErrPinsBusy = errors.New("another agent uses these BPF pins")
	// ErrPinsForeign: the pins, and the containers that use them, belong to the log of
	// another state directory.
	ErrPinsForeign = errors.New("BPF pins belong to another log")
	// ErrForeignInterface: an interface of that name exists, but was not made here.
	ErrForeignInterface = iface.ErrForeignInterface
	// ErrNotContainer: the network namespace is that of the node, or is already connected
	// to another network. We must not replace its default route.
	ErrNotContainer = iface.ErrNotContainer
	// ErrOtherMode: the node's containers are connected in another mode than the configured
	// one.
	ErrOtherMode = iface.ErrOtherMode
	// ErrNoBigTCP: the kernel does not support BIG TCP for the requested family.
	ErrNoBigTCP = iface.ErrNoBigTCP
	// ErrEventsBusy: the ring buffer allows only one reader, and another one is reading.
	ErrEventsBusy = errors.New("another reader is reading the events")
)
