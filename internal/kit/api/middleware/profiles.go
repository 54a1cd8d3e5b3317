package middleware

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/pprof"
	"slices"

	"github.com/varve-net/varve/fsm/rowvisits"
	"github.com/varve-net/varve/internal/kit/api/access"
)

// HandleProfiles serves Go's profiles on the unix socket, to callers who may restore snapshots. It does not serve the
// command line, which may contain a token.
func HandleProfiles(mux *http.ServeMux) {
	for name, serve := range map[string]http.HandlerFunc{"": pprof.Index, "profile": pprof.Profile, "scans": serveScans} {
		mux.HandleFunc(access.ProfilesPath+name, func(w http.ResponseWriter, r *http.Request) {
			if p, ok := access.PeerFrom(r.Context()); !ok || p.Certificate != nil || !p.Actor.MayRestore {
				http.Error(w, "only root and members of --restore-group may read profiles, on the agent's own machine", http.StatusForbidden)
				return
			}
			serve(w, r)
		})
	}
}

// serveScans writes a line for each caller that has scanned a table: the rows, a space, and the functions.
func serveScans(w http.ResponseWriter, _ *http.Request) {
	all := rowvisits.ByCaller()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		fmt.Fprintln(w, all[name], name)
	}
}
