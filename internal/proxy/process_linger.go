//go:build linux

package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/internal/x/child"
	"github.com/varve-net/varve/internal/x/filelock"
	"github.com/varve-net/varve/internal/x/timing"
)

// Kubernetes restarts a container that ends, and the restarted proxy would take over from its successor. So a proxy
// with Config.Linger does not end after a handover:
//
//	                  no other proxy runs, or one that lingers
//	start --> stands by -------------------------------------> serves
//	             ^  |            no other proxy runs             ^  |
//	             |  +--------------------------------------------+  |
//	             +--------------------------------------------------+
//	                               has handed over

const (
	// lingersPath is on the socket of a proxy that lingers.
	lingersPath = "/lingers"
	// successorWait is how long a proxy that is told to stop waits for another one. If its pod is deleted, a
	// DaemonSet with maxSurge creates the next one at once.
	successorWait = 10 * time.Second
	// standbyEvery is how often a proxy that stands by looks for the one that serves.
	standbyEvery = 20 * time.Millisecond
)

// linger runs a proxy with Config.Linger.
func linger(stop context.Context, cfg ProcessConfig) error {
	life, end := context.WithCancel(context.WithoutCancel(stop))
	defer end()
	defer context.AfterFunc(stop, func() {
		timing.Sleep(life, cfg.Linger)
		end()
	})()
	g, life := errgroup.WithContext(life)
	standby, cancel := context.WithCancel(life)
	defer cancel()
	defer context.AfterFunc(stop, cancel)()
	g.Go(func() error {
		err := awaitFirstTurn(standby, &cfg)
		for ; standby.Err() == nil; err = awaitVacancy(standby, &cfg) {
			if err != nil {
				return err
			}
			over, turn := make(chan struct{}), cfg
			cfg.Ready = nil
			g.Go(func() error { return run(life, turn, over) })
			select {
			case <-over:
				continue
			case <-standby.Done():
			}
			select {
			case <-over:
			case <-life.Done():
			case <-time.After(successorWait):
				end()
			}
		}
		return nil
	})
	return g.Wait()
}

// awaitFirstTurn waits while a proxy runs that does not linger. That is a container in the pod of an older agent. If it
// ended, all such pods would be unready at once, and their DaemonSet would replace all agents together.
func awaitFirstTurn(ctx context.Context, cfg *ProcessConfig) error {
	done, err := LockStartup(ctx, cfg.StateDir) // creates the file that awaitVacancy watches
	if err != nil {
		return err
	}
	done()
	for round := 0; ctx.Err() == nil; round++ {
		if yes, err := lingers(ctx, cfg.Socket); err == nil && yes {
			return nil
		}
		if round == 1 {
			cfg.Logger.Info("another DNS proxy runs without --linger, or still starts; this one stands by")
		}
		wait, cancel := context.WithTimeout(ctx, time.Second)
		err := awaitVacancy(wait, cfg)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
	return ctx.Err()
}

// awaitVacancy returns nil when no proxy serves or starts.
func awaitVacancy(ctx context.Context, cfg *ProcessConfig) error {
	starting := filepath.Join(cfg.StateDir, lockFile)
	for range timing.Every(ctx, standbyEvery) {
		if _, err := os.Stat(starting); err != nil {
			return fmt.Errorf("state directory %s was removed or replaced: %w", cfg.StateDir, err)
		}
		// In this order, because a look at the journal's lock could disturb a proxy that is opening it.
		if filelock.Held(starting) || filelock.Held(journalLock(cfg)) {
			continue
		}
		if _, listens := child.ListenerOf(cfg.Socket); !listens {
			return nil
		}
	}
	return ctx.Err()
}

// lingers reports whether the proxy at a socket lingers.
func lingers(ctx context.Context, socket string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, oldProxyTimeout)
	defer cancel()
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://dns-proxy"+lingersPath, nil)
	if err != nil {
		return false, err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return false, fmt.Errorf("no DNS proxy answers: %w", err)
	}
	return response.StatusCode == http.StatusOK, response.Body.Close()
}

// ProcessStarted returns nil if the proxy in the caller's container serves, or stands by for one that does not linger. A probe
// of the port for metrics cannot tell that, since all proxies of a node use the same port.
func ProcessStarted(ctx context.Context, socket string) error {
	yes, err := lingers(ctx, socket)
	if pid, _ := child.ListenerOf(socket); yes && pid == 0 {
		return errors.New("the DNS proxy of another pod still serves")
	}
	return err
}
