package dataplane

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

	"github.com/varve-net/varve/internal/durable"
)

// hostRecord contains changes of the host that nobody could recognize later. It is written
// before a change, and Leftovers reads it.
type hostRecord struct {
	Gateways []netip.Addr     `json:"gateways"`
	Ranges   []netip.Prefix   `json:"ranges"`
	Sysctls  []oldSysctl      `json:"sysctls"`
	Before   beforeForwarding `json:"beforeForwarding,omitzero"`
}

// has reports whether an agent has changed a setting.
func (r hostRecord) has(file string) bool {
	return slices.ContainsFunc(r.Sysctls, func(o oldSysctl) bool { return o.File == file })
}

type oldSysctl struct {
	File string `json:"file"` // path below /proc/sys/net
	Was  string `json:"was"`
	Set  string `json:"set"`
	// Also has the old values of other files, which the kernel overwrites together with this one.
	Also map[string]string `json:"also,omitempty"`
}

func readRecord(path string) (r hostRecord, err error) {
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
func (d *Dataplane) loadRecord() (r hostRecord, err error) {
	if text := d.unsavedRecord.Load(); text != nil {
		err = json.Unmarshal(*text, &r)
		return r, err
	}
	r, err = readRecord(d.config.HostRecord)
	if _, ofDisk := errors.AsType[*fs.PathError](err); err == nil || ofDisk {
		return r, err
	}
	d.log.Warn("a damaged file is replaced; `varve cleanup` will not undo earlier changes of sysctls and routes", "error", err)
	return hostRecord{}, d.writeRecord(hostRecord{})
}

// recordHostChanges records what SetupNode is about to change, if there is a file for that.
func (d *Dataplane) recordHostChanges(s NodeSpec, settings []sysctl) error {
	path := d.config.HostRecord
	if path == "" {
		return nil
	}
	r, err := d.loadRecord()
	if err != nil {
		return err
	}
	changed := false
	for _, g := range s.gateways() {
		changed = add(&r.Gateways, g) || changed
	}
	for _, p := range s.Ranges {
		changed = add(&r.Ranges, p) || changed
	}
	if err := d.node.do(func() error {
		for _, c := range settings {
			was, err := os.ReadFile(filepath.Join("/proc/sys/net", c.file))
			if err != nil {
				continue // writing it will return the error
			}
			old := oldSysctl{File: c.file, Was: strings.TrimSpace(string(was)), Set: c.value}
			if !r.has(c.file) && old.Was != old.Set {
				old.Also = overwritten(c.file)
				r.Sysctls, changed = append(r.Sysctls, old), true
			}
		}
		return nil
	}); err != nil || !changed {
		return err
	}
	if err := d.writeRecord(r); err != nil {
		return fmt.Errorf("record of the changes on this host: %s: %w", path, err)
	}
	return nil
}

// recordTimeout is how long a change of the host waits for its record. Changes of policy wait meanwhile.
const recordTimeout = 15 * time.Second

var errDiskHangs = errors.New("the disk does not answer")

// writeRecord replaces the record. After a timeout it fails at once, until the disk answers.
func (d *Dataplane) writeRecord(r hostRecord) error {
	if _, age := d.recording.Backlog(); age >= recordTimeout {
		return errDiskHangs
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	d.recording.Do(0, func() { done <- d.saveRecord(text) })
	select {
	case err := <-done:
		return err
	case <-time.After(recordTimeout):
		return errDiskHangs
	}
}

// saveRecord is a job of d.recording. If the disk is full, it leaves the record to retryRecord.
func (d *Dataplane) saveRecord(text []byte) error {
	err := durable.Replace(d.config.HostRecord, 0o600, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s\n", text)
		return err
	})
	if err == nil {
		d.unsavedRecord.Store(nil)
	}
	if !durable.IsFull(err) {
		return err
	}
	if d.unsavedRecord.Swap(&text) == nil {
		d.log.Warn("the record of the changes on this host is saved when the disk has space", "error", err)
	}
	return nil
}

// retryRecord saves a record for which the disk had no room.
func (d *Dataplane) retryRecord() {
	if d.unsavedRecord.Load() == nil || d.recording.Stalled() {
		return
	}
	d.recording.Do(0, func() {
		if text := d.unsavedRecord.Load(); text != nil {
			_ = d.saveRecord(*text) // the next call tries again
		}
	})
}

func add[T comparable](to *[]T, item T) bool {
	for _, have := range *to {
		if have == item {
			return false
		}
	}
	*to = append(*to, item)
	return true
}
