package login

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/varve-net/varve/internal/kit/orchestrator"
)

const (
	maxSessions       = 4096
	maxSessionsOfUser = 32
	maxRequestBytes   = 8 << 10
	// Whoever has no session can make the server ask the API server only this often in a second, after a burst.
	anonymousRate  = 10
	anonymousBurst = 30
	// renewalPause is how often a session may be renewed outside that limit.
	renewalPause = 2 * time.Second
	namePrefix   = "varve-login-"
)

var (
	// ErrEnded is returned for a secret without a valid login.
	ErrEnded = errors.New(
		"you are not logged in, or your login has ended: it lasts only while `kubectl varve` runs, and while RBAC gives you a namespace",
	)

	errName = errors.New("this login is too old, or the agent has restarted; try again")
	errBusy = errors.New("too many logins; try again in a minute")
)

// Server answers the steps of logins, and keeps the sessions. It counts time on the monotonic clock.
type Server struct {
	cluster   orchestrator.LoginCluster
	reviewer  reviewer
	key       []byte
	started   time.Time
	anonymous *rate.Limiter

	mu       sync.Mutex
	sessions map[digest]*session
}

// digest is the hash of a secret.
type digest = [sha256.Size]byte

type session struct {
	Permissions
	until, tried time.Time
}

// NewServer returns a server without sessions.
func NewServer(cluster orchestrator.LoginCluster) *Server {
	return &Server{
		cluster:   cluster,
		reviewer:  reviewer{cluster: cluster, users: map[string]*reviews{}},
		key:       []byte(rand.Text()),
		started:   time.Now(),
		anonymous: rate.NewLimiter(anonymousRate, anonymousBurst),
		sessions:  map[digest]*session{},
	}
}

// Handler serves the paths below [Prefix].
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST "+beginPath, step(s.begin))
	mux.Handle("POST "+finishPath, step(s.finish))
	mux.Handle("POST "+endPath, step(s.end))
	return http.MaxBytesHandler(mux, maxRequestBytes)
}

// Lookup returns a function that gives the present rights of the bearer token in a header, or [ErrEnded].
func (s *Server) Lookup(h http.Header) func() (Permissions, error) {
	id := digestOf(h)
	return func() (Permissions, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		found := s.sessions[id]
		if found == nil || found.hasEnded() {
			return Permissions{}, ErrEnded
		}
		return found.Permissions, nil
	}
}

func (s *session) hasEnded() bool { return !time.Now().Before(s.until) }

func digestOf(h http.Header) digest {
	return sha256.Sum256([]byte(strings.TrimPrefix(h.Get("Authorization"), "Bearer ")))
}

// step makes the handler of one step.
func step[Q, A any](run func(context.Context, digest, Q) (A, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var request Q
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		answer, err := run(r.Context(), digestOf(r.Header), request)
		if err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		_ = json.NewEncoder(w).Encode(answer) // the client notices a lost answer
	}
}

func (s *Server) begin(_ context.Context, _ digest, r beginRequest) (beginResponse, error) {
	if len(r.Hash) != sha256.Size {
		return beginResponse{}, errors.New("hash: give the SHA-256 of the secret")
	}
	return beginResponse{Name: s.name(time.Since(s.started), digest(r.Hash))}, nil
}

// name returns the name of a login that began at an age of the server.
func (s *Server) name(age time.Duration, id digest) string {
	mac := hmac.New(sha256.New, s.key)
	fmt.Fprintf(mac, "%d %x", age, id)
	return fmt.Sprintf("%s%d-%x", namePrefix, age, mac.Sum(nil)[:16])
}

// endOf returns when the login with a name ends. It fails unless the name was made for this secret.
func (s *Server) endOf(name string, id digest) (time.Time, error) {
	digits, _, _ := strings.Cut(strings.TrimPrefix(name, namePrefix), "-")
	age, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || !hmac.Equal([]byte(name), []byte(s.name(time.Duration(age), id))) {
		return time.Time{}, errName
	}
	until := s.started.Add(time.Duration(age) + Lifetime)
	if !time.Now().Before(until) {
		return time.Time{}, errName
	}
	return until, nil
}

func (s *Server) finish(ctx context.Context, id digest, r finishRequest) (finishResponse, error) {
	until, err := s.endOf(r.Name, id)
	if err != nil {
		return finishResponse{}, err
	}
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	if !s.mayRenew(id) && !s.awaitTurn(ctx) {
		return finishResponse{}, errBusy
	}
	user, err := s.cluster.Take(ctx, r.Name)
	if err != nil {
		return finishResponse{}, err
	}
	limit, unreviewed, err := s.reviewer.limitOf(ctx, user, r.Namespaces)
	if errors.Is(err, errNoRights) {
		s.forget(id)
	}
	if err != nil {
		return finishResponse{}, fmt.Errorf("user %s: %w", user.Name, err)
	}
	return finishResponse{Unreviewed: unreviewed}, s.keep(id,
		&session{Permissions: Permissions{User: user.Name, Limit: limit}, until: until, tried: time.Now()})
}

// mayRenew reports whether a secret has a session that was not renewed a moment ago.
func (s *Server) mayRenew(id digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.sessions[id]
	if found == nil || found.hasEnded() || time.Since(found.tried) < renewalPause {
		return false
	}
	found.tried = time.Now()
	return true
}

// awaitTurn applies the limit for anonymous requests. It waits only for a short queue.
func (s *Server) awaitTurn(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, renewalPause)
	defer cancel()
	return s.anonymous.Wait(ctx) == nil
}

// keep stores a session. It refuses a new one rather than end another.
func (s *Server) keep(id digest, next *session) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.sessions, func(_ digest, old *session) bool { return old.hasEnded() })
	ofUser := 0
	for other, old := range s.sessions {
		if other != id && old.User == next.User {
			ofUser++
		}
	}
	if ofUser >= maxSessionsOfUser || (s.sessions[id] == nil && len(s.sessions) >= maxSessions) {
		return errBusy
	}
	s.sessions[id] = next
	return nil
}

func (s *Server) end(_ context.Context, id digest, _ struct{}) (struct{}, error) {
	s.forget(id)
	return struct{}{}, nil
}

func (s *Server) forget(id digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.sessions, id)
}
