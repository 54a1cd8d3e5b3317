// Package ui serves the web page that shows a cluster's traffic, past and policies. It serves the files built
// by `make ui`, and the few methods of the API that the page uses.
package ui

import (
	"cmp"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"encoding/json"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

//go:embed dist
var built embed.FS

// The page may call only these methods of the API. The user who made the link may have more rights, but the
// page must not get them. It may call the methods in writeMethods only if the link was made with
// --allow-changes.
var (
	readMethods = []string{
		"AgentService/Status", "TrafficService/Timeline", "TrafficService/Map", "TrafficService/Explain", "AuditService/Replay",
		"AuditService/Why", "FlowService/Observe", "WorkloadService/Get", "OutageService/List",
		"ReachService/List", "ReachService/CheckAssertions", "AdoptionService/Progress", "UndoService/Plan",
	}
	writeMethods = []string{"PolicyService/Apply", "SnapshotService/Revert", "EndpointService/SetLabels", "EndpointService/Configure"}
)

const (
	// A browser can log in with a link for linkTime. It then stays logged in for sessionTime.
	linkTime    = 5 * time.Minute
	sessionTime = 12 * time.Hour
	maxSessions = 100
	maxRequest  = 1 << 20
)

// Server answers browsers that have logged in. A browser logs in with a secret link, and gets a cookie for
// its session.
type Server struct {
	secure bool   // the page is served over HTTPS
	cookie string // name of the cookie; it has the port, since browsers send cookies to all ports of a host

	now      func() time.Time
	mu       sync.Mutex
	links    map[string]admission // by the token in the link
	sessions map[string]admission
}

// Rights are what a browser may do after it logged in with a link.
type Rights struct {
	// API answers the page's calls, in Connect's JSON, at "/varve.v1.SERVICE/METHOD".
	API http.Handler
	// Changes allows the page to apply policies, and to undo changes.
	Changes bool
	// Owner names who has made the link. If there are too many links or sessions, the owner with the most loses one.
	Owner string
}

type admission struct {
	Rights
	until time.Time
}

// New makes the server for an address such as "127.0.0.1:12000". If secure is false, it answers only browsers
// on this machine.
func New(address string, secure bool) *Server {
	_, port, _ := net.SplitHostPort(address)
	return &Server{secure: secure, cookie: "varve-" + port, now: time.Now, links: map[string]admission{}, sessions: map[string]admission{}}
}

// Link makes a new link for logging in. It returns the part of the URL after the host.
func (s *Server) Link(r Rights) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return "/login?token=" + admit(s.links, r, s.now(), linkTime)
}

// Handler serves the page, the login and the API.
func (s *Server) Handler() http.Handler {
	files, err := fs.Sub(built, "dist")
	if err != nil {
		panic(err) // dist is part of the binary
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /login", s.login)
	mux.Handle("GET /icon.svg", http.FileServerFS(files))
	page := http.FileServerFS(files)
	mux.Handle("GET /", s.withSession(func(Rights) http.Handler { return page }))
	mux.Handle("GET /api/rights", s.withSession(func(r Rights) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(map[string]bool{"changes": r.Changes})
		})
	}))
	mux.Handle("POST /api/layout", s.withSession(func(Rights) http.Handler { return http.HandlerFunc(ServeLayout) }))
	for _, call := range readMethods {
		mux.Handle("POST /api/varve.v1."+call, http.StripPrefix("/api", s.withSession(func(r Rights) http.Handler { return r.API })))
	}
	for _, call := range writeMethods {
		mux.Handle("POST /api/varve.v1."+call, http.StripPrefix("/api", s.withSession(func(r Rights) http.Handler {
			if !r.Changes {
				return http.HandlerFunc(readOnly)
			}
			return r.API
		})))
	}
	return s.guard(http.NewCrossOriginProtection().Handler(mux))
}

func readOnly(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusForbidden)
	_, _ = w.Write([]byte(`{"code":"permission_denied","message":"this page only reads; varve ui --allow-changes prints a link to one that may make changes"}`))
}

// guard sets headers that keep other web pages from using this one. Without HTTPS it also refuses other host
// names (DNS rebinding).
func (s *Server) guard(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "+
			"base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("Cross-Origin-Resource-Policy", "same-origin")
		header.Set("Cross-Origin-Opener-Policy", "same-origin")
		header.Set("Cache-Control", "no-store")
		if !s.secure && !Loopback(r.Host) {
			http.Error(w, "Open this page by the address that varve ui printed; other names do not work.", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// Loopback tells whether "HOST:PORT" is a loopback address or localhost. It asks no DNS resolver.
func Loopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// namespaceName matches the name of a namespace. Such a name needs no escaping in a URL or in HTML.
var namespaceName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)

// login starts a session. With "&namespace=shop" after the link, the page opens with that namespace chosen.
func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	target := "/"
	namespace := r.FormValue("namespace")
	if namespace != "" {
		if !namespaceName.MatchString(namespace) {
			http.Error(w, "The namespace in this link is invalid. Use at most 63 lower-case letters, digits and hyphens.", http.StatusBadRequest)
			return
		}
		target += "#ns=" + namespace
	}
	s.mu.Lock()
	link, ok := find(s.links, r.FormValue("token"), s.now())
	var session string
	if ok {
		session = admit(s.sessions, link.Rights, s.now(), sessionTime)
	}
	s.mu.Unlock()
	if !ok {
		http.Error(w, "This link is too old. varve ui prints a new one.", http.StatusUnauthorized)
		return
	}
	http.SetCookie(w, &http.Cookie{
		Name: s.cookie, Value: session, Path: "/", HttpOnly: true, Secure: s.secure, SameSite: http.SameSiteStrictMode, MaxAge: int(sessionTime.Seconds()),
	})
	// The page loads the next one by itself, since after an HTTP redirect the browser would not send the
	// cookie: the link was opened by another program, and for SameSite=Strict that is another site.
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write([]byte(`<!doctype html><meta http-equiv="refresh" content="0; url=` + target + `"><title>varve</title>` +
		`<link rel="icon" href="/icon.svg"><a href="` + target + `">Go on</a>`))
}

// withSession answers a browser that has a session, with the handler for its rights. Others get an error.
func (s *Server) withSession(to func(Rights) http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var session admission
		cookie, err := r.Cookie(s.cookie)
		ok := err == nil
		if ok {
			s.mu.Lock()
			session, ok = find(s.sessions, cookie.Value, s.now())
			s.mu.Unlock()
		}
		if !ok {
			http.Error(w, "Open the link that varve ui prints.", http.StatusUnauthorized)
			return
		}
		http.MaxBytesHandler(to(session.Rights), maxRequest).ServeHTTP(w, r)
	})
}

// admit makes a new secret with these rights. It deletes those that have expired, and the oldest of the owner with
// the most if there are too many.
func admit(all map[string]admission, r Rights, now time.Time, long time.Duration) string {
	maps.DeleteFunc(all, func(_ string, a admission) bool { return !now.Before(a.until) })
	if len(all) >= maxSessions {
		counts := map[string]int{}
		for _, a := range all {
			counts[a.Owner]++
		}
		delete(all, slices.MinFunc(slices.Collect(maps.Keys(all)), func(x, y string) int {
			return cmp.Or(counts[all[y].Owner]-counts[all[x].Owner], all[x].until.Compare(all[y].until))
		}))
	}
	secret := rand.Text()
	all[secret] = admission{r, now.Add(long)}
	return secret
}

// find looks for a secret. It compares in constant time, so that nobody can guess a secret part by part.
func find(all map[string]admission, given string, now time.Time) (found admission, ok bool) {
	for secret, a := range all {
		if subtle.ConstantTimeCompare([]byte(secret), []byte(given)) == 1 && now.Before(a.until) {
			found, ok = a, true
		}
	}
	return found, ok
}
