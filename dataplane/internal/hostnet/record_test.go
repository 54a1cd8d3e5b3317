package hostnet

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/dataplane/internal/kernel"
)

// An error ends an agent that is starting. So an earlier write that is only slow must not cause one.
func TestRecordWaitsForASlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := New(&kernel.Node{HostRecord: filepath.Join(t.TempDir(), "host.json")}, Config{})
		r := Record{Sysctls: []oldSysctl{{File: forwarding6}}}
		host.node.Disk.Do(0, func() { time.Sleep(recordTimeout / 2) })
		if err := host.writeRecord(r); err != nil {
			t.Errorf("a slow disk: %v", err)
		}
		if got, err := ReadRecord(host.node.HostRecord); err != nil || !got.has(forwarding6) {
			t.Errorf("the record has %+v: %v", got, err)
		}

		host.node.Disk.Do(0, func() { time.Sleep(time.Hour) })
		for _, want := range []time.Duration{recordTimeout, 0} {
			began := time.Now()
			if err := host.writeRecord(r); !errors.Is(err, errDiskHangs) || time.Since(began) != want {
				t.Errorf("a disk that hangs: %v after %s; want an error after %s", err, time.Since(began), want)
			}
		}
		time.Sleep(2 * time.Hour)
		if err := host.writeRecord(r); err != nil {
			t.Errorf("the disk answers again: %v", err)
		}
	})
}

func TestRecordOutlastsDamageAndAFullDisk(t *testing.T) {
	path := filepath.Join(t.TempDir(), "host.json")
	host := New(&kernel.Node{HostRecord: path, Log: slog.New(slog.DiscardHandler)}, Config{})
	for _, content := range []string{"", `{"gateways":["10.`} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := host.loadRecord(); err != nil {
			t.Errorf("%q: %v", content, err)
		}
	}
	if err := os.Symlink("/dev/full", path+".new"); err != nil { // the failed write removes the link
		t.Fatal(err)
	}
	if err := host.writeRecord(Record{Sysctls: []oldSysctl{{File: forwarding6}}}); err != nil {
		t.Fatal(err)
	}
	if got, err := host.loadRecord(); err != nil || !got.has(forwarding6) {
		t.Errorf("with a full disk, the record has %+v: %v", got, err)
	}
	host.retryRecord()
	host.node.Disk.Flush(t.Context())
	if got, err := ReadRecord(path); err != nil || !got.has(forwarding6) {
		t.Errorf("with space, the file has %+v: %v", got, err)
	}
}
