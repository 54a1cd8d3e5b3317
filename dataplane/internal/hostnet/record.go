package hostnet

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/dataplane/internal/netspace"
	"github.com/varve-net/varve/internal/x/durable"
)

// Record contains changes of the host that nobody could recognise later. It is written
// before a change, and Leftovers reads it.
type Record struct {
	Gateways []netip.Addr     `json:"gateways"`
	Ranges   []netip.Prefix   `json:"ranges"`
	Sysctls  []oldSysctl      `json:"sysctls"`
	Before   beforeForwarding `json:"beforeForwarding,omitzero"`
	Transit  transitRecord    `json:"transit,omitzero"`
}

// has reports whether an agent has changed a setting.
func (r Record) has(file string) bool {
	return slices.ContainsFunc(r.Sysctls, func(o oldSysctl) bool { return o.File == file })
}

type oldSysctl struct {
	File string `json:"file"` // path below /proc/sys/net
	Was  string `json:"was"`
	Set  string `json:"set"`
	// Also has the old values of other files, which the kernel overwrites together with this one.
	Also map[string]string `json:"also,omitempty"`
}

// ReadRecord reads the file at path. A missing file is an empty record.
func ReadRecord(path string) (r Record, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return r, fmt.Errorf("record of the changes on this host: %s: %w", path, err)
	}
	return r, nil
}

// loadRecord returns the newest record, also if it is not saved yet. It replaces a damaged file.
func (host *Host) loadRecord() (r Record, err error) {
	if text := host.unsavedRecord.Load(); text != nil {
		err = json.Unmarshal(*text, &r)
		return r, err
	}
	r, err = ReadRecord(host.node.HostRecord)
	if _, ofDisk := errors.AsType[*fs.PathError](err); err == nil || ofDisk {
		return r, err
	}
	host.node.Log.Warn("a damaged file is replaced; `varve cleanup` will not undo earlier changes of sysctls and routes", "error", err)
	return Record{}, host.writeRecord(Record{})
}

// recordHostChanges records what Setup is about to change, if there is a file for that.
func (host *Host) recordHostChanges(s Spec, settings []netspace.Sysctl) error {
	path := host.node.HostRecord
	if path == "" {
		return nil
	}
	r, err := host.loadRecord()
	if err != nil {
		return err
	}
	changed := false
	for _, g := range Gateways(s) {
		changed = addOnce(&r.Gateways, g) || changed
	}
	for _, p := range s.Ranges {
		changed = addOnce(&r.Ranges, p) || changed
	}
	if err := host.node.Do(func() error {
		for _, c := range settings {
			was, err := os.ReadFile(filepath.Join("/proc/sys/net", c.File))
			if err != nil {
				continue // writing it will return the error
			}
			old := oldSysctl{File: c.File, Was: strings.TrimSpace(string(was)), Set: c.Value}
			if !r.has(c.File) && old.Was != old.Set {
				old.Also = overwritten(c.File)
				r.Sysctls, changed = append(r.Sysctls, old), true
			}
		}
		return nil
	}); err != nil || !changed {
		return err
	}
	if err := host.writeRecord(r); err != nil {
		return fmt.Errorf("record of the changes on this host: %s: %w", path, err)
	}
	return nil
}

// recordTimeout is how long a change of the host waits for its record. Changes of policy wait meanwhile.
const recordTimeout = 15 * time.Second

var errDiskHangs = errors.New("the disk does not answer")

// writeRecord replaces the record. After a timeout it fails at once, until the disk answers.
func (host *Host) writeRecord(r Record) error {
	if _, age := host.node.Disk.Backlog(); age >= recordTimeout {
		return errDiskHangs
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	host.node.Disk.Do(0, func() { done <- host.saveRecord(text) })
	select {
	case err := <-done:
		return err
	case <-time.After(recordTimeout):
		return errDiskHangs
	}
}

// saveRecord is a job of host.node.Disk. If the disk is full, it leaves the record to retryRecord.
func (host *Host) saveRecord(text []byte) error {
	err := durable.Replace(host.node.HostRecord, 0o600, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s\n", text)
		return err
	})
	if err == nil {
		host.unsavedRecord.Store(nil)
	}
	if !durable.IsFull(err) {
		return err
	}
	if host.unsavedRecord.Swap(&text) == nil {
		host.node.Log.Warn("the record of the changes on this host is saved when the disk has space", "error", err)
	}
	return nil
}

// retryRecord saves a record for which the disk had no room.
func (host *Host) retryRecord() {
	if host.unsavedRecord.Load() == nil || host.node.Disk.Stalled() {
		return
	}
	host.node.Disk.Do(0, func() {
		if text := host.unsavedRecord.Load(); text != nil {
			_ = host.saveRecord(*text) // the next call tries again
		}
	})
}

// addOnce appends an item that a list lacks, and reports whether it did.
func addOnce[T comparable](to *[]T, item T) bool {
	if slices.Contains(*to, item) {
		return false
	}
	*to = append(*to, item)
	return true
}
