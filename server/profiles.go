package server

import (
	"net/http"
	"net/http/pprof"
)

const profiles = "/debug/pprof/"

// handleProfiles serves Go's profiles on the unix socket, to callers who may restore snapshots. It does not serve the
// command line, which may contain a token.
func handleProfiles(mux *http.ServeMux) {
	for path, serve := range map[string]http.HandlerFunc{profiles: pprof.Index, profiles + "profile": pprof.Profile} {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			if p, ok := r.Context().Value(peerKey{}).(*peer); !ok || p.certificate != nil || !p.actor.MayRestore {
				http.Error(w, "only root and members of --restore-group may read profiles, on the agent's own machine", http.StatusForbidden)
				return
			}
			serve(w, r)
		})
	}
}
