package dns

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// ring has copies of records in a pinned BPF array. That memory outlives the process, and no write to it waits for a
// disk. Even a write to a file's page cache can wait, for the file system's own journal.
//
//	header | length u32, record | length u32, record | ...
//
// Other releases read it. So give it another pin if its layout changes.
type ring struct {
	*header
	data   []byte
	memory []byte    // header and data
	array  *ebpf.Map // nil: the memory ends with the process
}

type header struct {
	// The records are between head and tail. Both count all bytes that were ever added.
	head, tail atomic.Uint64
	// These two say to which journal the ring belongs: its last record has a number from written to newest.
	written, newest atomic.Uint64
}

const (
	// ringBytes limits the records that wait for the disk: some 35,000 new or removed names.
	ringBytes  = 4 << 20
	pageBytes  = 4096
	lengthSize = 4
)

func ringIn(memory []byte, array *ebpf.Map) *ring {
	return &ring{header: (*header)(unsafe.Pointer(&memory[0])), data: memory[unsafe.Sizeof(header{}):], memory: memory, array: array}
}

// openRing returns the ring of an earlier process, or nil.
func openRing(pin string) (*ring, error) {
	array, err := ebpf.LoadPinnedMap(pin, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return mapRing(array)
}

func createRing(pin string) (*ring, error) {
	array, err := ebpf.NewMap(&ebpf.MapSpec{
		Name: "dns_backlog", Type: ebpf.Array, KeySize: 4, ValueSize: pageBytes, MaxEntries: ringBytes / pageBytes, Flags: unix.BPF_F_MMAPABLE,
	})
	if err != nil {
		return nil, err
	}
	if err := array.Pin(pin); err != nil {
		return nil, errors.Join(err, array.Close())
	}
	return mapRing(array)
}

func mapRing(array *ebpf.Map) (*ring, error) {
	memory, err := unix.Mmap(array.FD(), 0, int(array.ValueSize())*int(array.MaxEntries()), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("mmap: %w", err), array.Close())
	}
	return ringIn(memory, array), nil
}

// pinAgain restores a pin that somebody has removed.
func (r *ring) pinAgain(pin string) error {
	if _, err := os.Lstat(pin); r.array == nil || err == nil {
		return nil
	}
	unpinned, err := r.array.Clone()
	if err != nil {
		return err
	}
	return errors.Join(unpinned.Pin(pin), unpinned.Close())
}

func (r *ring) close() error {
	if r == nil || r.array == nil {
		return nil
	}
	return errors.Join(unix.Munmap(r.memory), r.array.Close())
}

// add adds all records, or none if there is no room. The next process sees all of them or none.
func (r *ring) add(records [][]byte) bool {
	at, need := r.tail.Load(), uint64(0)
	for _, record := range records {
		need += lengthSize + uint64(len(record))
	}
	if at-r.head.Load()+need > uint64(len(r.data)) {
		return false
	}
	var length [lengthSize]byte
	for _, record := range records {
		binary.LittleEndian.PutUint32(length[:], uint32(len(record)))
		at = r.write(r.write(at, length[:]), record)
	}
	r.tail.Store(at)
	return true
}

// write copies b to a position, and returns the position after it.
func (r *ring) write(at uint64, b []byte) uint64 {
	copy(r.data, b[copy(r.data[at%uint64(len(r.data)):], b):])
	return at + uint64(len(b))
}

func (r *ring) read(at, n uint64) []byte {
	b := make([]byte, n)
	copy(b[copy(b, r.data[at%uint64(len(r.data)):]):], r.data)
	return b
}

// records returns all records. ok is false if the memory does not have the layout of a ring.
func (r *ring) records() (all [][]byte, ok bool) {
	at, tail := r.head.Load(), r.tail.Load()
	if at > tail || tail-at > uint64(len(r.data)) {
		return nil, false
	}
	for at < tail {
		n := uint64(binary.LittleEndian.Uint32(r.read(at, lengthSize)))
		at += lengthSize + n
		if at > tail {
			return nil, false
		}
		all = append(all, r.read(at-n, n))
	}
	return all, true
}
