//go:build linux

package proxy

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"github.com/varve-net/varve/bpf/pins"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/x/child"
	"github.com/varve-net/varve/internal/x/filelock"
	"github.com/varve-net/varve/internal/x/timing"
)

func journalLock(cfg *ProcessConfig) string { return filepath.Join(cfg.StateDir, "journal", "lock") }

// bindAgain opens the socket after somebody has removed it, unless the proxy was dismissed.
func bindAgain(cfg *ProcessConfig) (net.Listener, error) {
	if _, err := os.Stat(filepath.Join(cfg.StateDir, lockFile)); err != nil {
		return nil, net.ErrClosed
	}
	return serving.Bind(cfg.Socket, "", "")
}

// awaitSocket waits while a proxy runs without its socket. A second proxy would take its packets, and then fail at
// the locked journal.
func awaitSocket(ctx context.Context, cfg *ProcessConfig) error {
	wait, cancel := context.WithTimeout(ctx, oldProxyTimeout)
	defer cancel()
	for range timing.Every(wait, oldProxyTimeout/100) {
		if _, listens := child.ListenerOf(cfg.Socket); listens || !isLocked(journalLock(cfg)) {
			return nil
		}
	}
	return fmt.Errorf("another DNS proxy uses %s, but does not answer at %s; end it (`pgrep -af 'varve dns-proxy'` lists it)",
		cfg.StateDir, cfg.Socket)
}

func isLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(filelock.Try(f), filelock.ErrLocked)
}

// watchLosses returns an error when only a new proxy can go on. proxyMap is the id of the map `proxy` that this one has
// opened, and health returns why it refuses answers.
func watchLosses(ctx context.Context, cfg *ProcessConfig, proxyMap uint32, health func() error) error {
	for timing.Tick(ctx, watchEvery) {
		if now, err := pins.MapID(cfg.PinDir, "proxy"); err == nil && now != proxyMap {
			return fmt.Errorf("the pins in %s were lost, and the agent has created new maps; the next proxy uses them", cfg.PinDir)
		}
		// While the open file of a removed journal takes answers, the proxy goes on: nobody may be there to start it.
		if _, err := os.Stat(journalLock(cfg)); errors.Is(err, fs.ErrNotExist) && health() != nil {
			return fmt.Errorf("the journal in %s was removed; the next proxy gets the addresses from the log", cfg.StateDir)
		}
	}
	return nil
}
