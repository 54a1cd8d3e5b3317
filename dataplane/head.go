package dataplane

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"

	"github.com/varve-net/varve/log"
)

// headPin is the name of a pinned map that stores the log revision of the kernel's rows. If
// somebody replaces the log with an older copy, this map does not change. It contains one
// value:
//
//	revision u64 | effective time i64 | chain value [32] | owner [32]
const (
	headPin  = "head"
	headSize = 8 + 8 + 32 + 32
)

// Head is a log revision whose tables were in force.
type Head struct {
	Revision log.Revision
	TimeNS   int64 // time of the revision
	Chain    log.Hash
}

// ReadHead returns the newest revision that the kernel enforced for an owner
// (Config.Owner). It returns the zero Head if none is known, for example after a reboot.
func ReadHead(pinDir, owner string) (Head, error) {
	b, err := readHead(pinDir)
	if b == nil || [32]byte(b[48:headSize]) != ownerBytes(owner) {
		return Head{}, err
	}
	return Head{Revision: log.Revision(binary.LittleEndian.Uint64(b)), TimeNS: int64(binary.LittleEndian.Uint64(b[8:])), Chain: log.Hash(b[16:48])}, nil
}

// readHead returns the value of the map; nil: it is missing, or has the layout of another version.
func readHead(pinDir string) ([]byte, error) {
	b, err := lookupPinned(filepath.Join(pinDir, headPin), uint32(0))
	if len(b) != headSize {
		return nil, err
	}
	return b, nil
}

// lookupPinned returns nil if the map or the key is missing.
func lookupPinned(path string, key any) (value []byte, _ error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) { // seccomp may forbid a recorder to ask bpf()
		return nil, nil
	}
	m, err := ebpf.LoadPinnedMap(path, &ebpf.LoadPinOptions{ReadOnly: true})
	if err == nil {
		defer m.Close()
		value, err = m.LookupBytes(key)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("pinned map %s: %w", filepath.Base(path), err)
	}
	return value, nil
}

func ownerBytes(owner string) (b [32]byte) {
	copy(b[:], owner)
	return b
}

// SetHead records that the tables of a revision are in force.
func (d *Dataplane) SetHead(h Head) error {
	b := binary.LittleEndian.AppendUint64(nil, uint64(h.Revision))
	b = binary.LittleEndian.AppendUint64(b, uint64(h.TimeNS))
	b = append(b, h.Chain[:]...)
	owner := ownerBytes(d.config.Owner)
	b = append(b, owner[:]...)
	if err := d.head.Put(uint32(0), b); err != nil {
		return fmt.Errorf("map %s: %w", headPin, err)
	}
	return nil
}

// openHead opens the pinned map, or creates it.
func openHead(pinDir string) (*ebpf.Map, error) {
	path := filepath.Join(pinDir, headPin)
	m, err := ebpf.LoadPinnedMap(path, nil)
	if err == nil && m.ValueSize() == headSize {
		return m, nil
	}
	if err == nil {
		err = errors.Join(m.Close(), os.Remove(path)) // it has another layout
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("pinned map %s: %w", headPin, err)
	}
	m, err = ebpf.NewMap(&ebpf.MapSpec{Name: headPin, Type: ebpf.Array, KeySize: 4, ValueSize: headSize, MaxEntries: 1})
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", headPin, err)
	}
	if err := m.Pin(path); err != nil {
		return nil, errors.Join(fmt.Errorf("map %s: %w", headPin, err), m.Close())
	}
	return m, nil
}
