package apiroute

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/varve-net/varve/internal/x/durable"
)

// Remember reads the addresses that an earlier agent has seen, and lets [Router.Run] store new ones.
func (r *Router) Remember(stateDir string) {
	file := filepath.Join(stateDir, "apiservers.json")
	stored := readServers(file)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.file = file
	r.seen = newestFirst(r.seen, stored)
}

// readServers returns nil for a missing or damaged file, which is then written again.
func readServers(file string) (servers []netip.AddrPort) {
	text, err := os.ReadFile(file)
	if err != nil || json.Unmarshal(text, &servers) != nil {
		return nil
	}
	return servers
}

// keepFile updates the file after each value on wake, until ctx ends.
func (r *Router) keepFile(ctx context.Context, wake <-chan struct{}, logger *slog.Logger) {
	var warned bool
	for {
		select {
		case <-ctx.Done():
			return
		case <-wake:
		}
		err := r.store()
		if err != nil && !warned {
			logger.Warn("cannot store the API server's addresses for the next start", "error", err)
		}
		warned = err != nil
	}
}

func (r *Router) store() error {
	r.mu.Lock()
	file := r.file
	seen := r.seen
	r.mu.Unlock()
	if file == "" || slices.Equal(seen, readServers(file)) {
		return nil
	}
	return durable.Replace(file, 0o600, func(w io.Writer) error { return json.NewEncoder(w).Encode(seen) })
}
