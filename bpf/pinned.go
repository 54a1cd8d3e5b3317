package bpf

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// OpenPinned opens the maps that an agent has pinned, without its programs. It is for the
// DNS proxy, which is a separate process. The result can only return maps, bump generations
// and be closed. The error is fs.ErrNotExist if no agent with this layout has pinned its
// maps there.
func OpenPinned(pinDir string) (*Objects, error) {
	o := &Objects{dir: layoutDir(pinDir), opened: new(reopenState)}
	o.opened.latest.Store(o)
	o.opened.pins = o.pinNumbers()
	o.opened.checked.Store(-1)
	err := o.openPins()
	if err != nil {
		return nil, err
	}
	if o.gen, err = mapMemory[abi.Generations](o.Generations); err != nil {
		return nil, errors.Join(fmt.Errorf("map generations: %w", err), o.Close())
	}
	return o, nil
}

func (o *Objects) openPins() (err error) {
	eachField(o, func(name string, m **ebpf.Map) {
		if err != nil {
			return
		}
		*m, err = ebpf.LoadPinnedMap(o.mapPin(name), nil)
		if err != nil {
			err = errors.Join(fmt.Errorf("pinned map %s: %w", name, err), o.Close())
		}
	})
	return err
}

// reopenState has the state with which Reopen notices that an agent has replaced maps.
type reopenState struct {
	sync.Mutex
	pins    []uint64 // from pinNumbers, read before latest was opened
	latest  atomic.Pointer[Objects]
	checked atomic.Int64 // the first generation when the pins were last compared; -1: never
}

// pinNumbers returns the inodes of the pins that ReplaceMaps can replace; 0 for a missing one.
func (o *Objects) pinNumbers() (inodes []uint64) {
	eachField(o, func(name string, _ **ebpf.Map) {
		if !fixedSizeMaps[name] {
			var pin unix.Stat_t
			_ = unix.Stat(o.mapPin(name), &pin)
			inodes = append(inodes, pin.Ino)
		}
	})
	return inodes
}

// Reopen returns the maps that are pinned now. They differ from those of OpenPinned after an agent
// has changed sizes, and then all generations increase. A caller that caches verdicts must call it
// after GenerationSum. The result has only maps; the caller must not close it.
func (o *Objects) Reopen() (*Objects, error) {
	if o.opened == nil {
		return o, nil
	}
	// A container can cause a call for each question, so the usual case needs no lock and no system
	// call. BumpAllGenerations begins with this slot.
	generation := int64(atomic.LoadUint32(&o.gen.value.Slot[0]))
	if generation == o.opened.checked.Load() {
		return o.Latest(), nil
	}
	o.opened.Lock()
	defer o.opened.Unlock()
	if pins := o.pinNumbers(); !slices.Equal(pins, o.opened.pins) {
		next := &Objects{dir: o.dir}
		switch err := next.openPins(); {
		case errors.Is(err, fs.ErrNotExist): // pins were removed, but the programs still use these maps
		case err != nil:
			return nil, err
		default:
			// Others may still use the old maps. The garbage collector closes them.
			o.opened.pins = pins
			o.opened.latest.Store(next)
		}
	}
	o.opened.checked.Store(generation)
	return o.Latest(), nil
}

// Latest returns the last result of Reopen, without a system call.
func (o *Objects) Latest() *Objects {
	if o.opened == nil {
		return o
	}
	return o.opened.latest.Load()
}
