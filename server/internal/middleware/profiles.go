package middleware

import (
	"net/http"
	"net/http/pprof"

	"github.com/varve-net/varve/internal/feature/serving/access"
)

// HandleProfiles serves Go's profiles on the unix socket, to callers who may restore snapshots. It does not serve the
// command line, which may contain a token.
func HandleProfiles(mux *http.ServeMux) {
	for path, serve := range map[string]http.HandlerFunc{access.ProfilesPath: pprof.Index, access.ProfilesPath + "profile": pprof.Profile} {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			if p, ok := access.PeerFrom(r.Context()); !ok || p.Certificate != nil || !p.Actor.MayRestore {
				http.Error(w, "only root and members of --restore-group may read profiles, on the agent's own machine", http.StatusForbidden)
				return
			}
			serve(w, r)
		})
	}
}
