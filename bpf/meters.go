package bpf

import (
	"errors"
	"fmt"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// Meters is the memory of the maps meters and meter_use. The programs change it at any time.
type Meters struct {
	All []abi.Meter
	Use *abi.MeterUse
	// Wake is a ring buffer. It gets a record when Use.Used reaches Use.WakeAt.
	Wake *ebpf.Map

	memory []byte
	use    *mapped[abi.MeterUse]
}

// OpenMeters maps the meters into this process. The caller must close them.
func (o *Objects) OpenMeters() (*Meters, error) {
	use, err := mapMemory[abi.MeterUse](o.others["meter_use"])
	if err != nil {
		return nil, fmt.Errorf("map meter_use: %w", err)
	}
	length := int(min(o.others["meters"].MaxEntries(), abi.MaxMeters))
	size := length * int(unsafe.Sizeof(abi.Meter{}))
	memory, err := unix.Mmap(o.others["meters"].FD(), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("map meters: mmap: %w", err), use.close())
	}
	all := unsafe.Slice((*abi.Meter)(unsafe.Pointer(&memory[0])), length)
	return &Meters{All: all, Use: use.value, Wake: o.others["meter_wake"], memory: memory, use: use}, nil
}

// Close unmaps the memory.
func (m *Meters) Close() error { return errors.Join(unix.Munmap(m.memory), m.use.close()) }

// setMeterRoom tells the programs how many meters there are.
func (o *Objects) setMeterRoom() error {
	m, err := o.OpenMeters()
	if err != nil {
		return err
	}
	m.Use.Length.Store(uint32(len(m.All)))
	return m.Close()
}

// MetersMap returns the map meters, for a caller that reads a single one.
func (o *Objects) MetersMap() *ebpf.Map { return o.others["meters"] }
