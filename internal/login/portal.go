package login

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/ui"
)

// This file serves the login, the API and the web UI to users of Kubernetes. A connection to it grants nothing.

// forwarded is where a browser finds the portal, behind `kubectl port-forward`.
var forwarded = "127.0.0.1:" + strconv.Itoa(Port)

// PortalConfig says where the portal listens, and what it serves.
type PortalConfig struct {
	// Address is the path of a unix socket, or a loopback address with a port.
	Address string
	// Provider checks who logs in. It is nil without Kubernetes.
	Provider orchestrator.LoginProvider
	// API returns the API for a caller whose rights can change.
	API    func(lookup func() (access.Actor, error)) http.Handler
	Logger *slog.Logger
}

// Portal is the part.
type Portal struct {
	config   PortalConfig
	listener net.Listener
	logins   *Server
	page     *ui.Server
}

// OpenPortal opens the socket or the port.
func OpenPortal(ctx context.Context, c PortalConfig) (*Portal, error) {
	if c.Provider == nil {
		return nil, fmt.Errorf("%w: login-address: needs --kubernetes", component.ErrConfig)
	}
	cluster, err := c.Provider.Logins()
	if err != nil {
		return nil, err
	}
	l, err := listen(ctx, c.Address)
	if err != nil {
		return nil, fmt.Errorf("%w: login-address: %w", component.ErrConfig, err)
	}
	return &Portal{config: c, listener: l, logins: NewServer(cluster), page: ui.New(forwarded, false)}, nil
}

func listen(ctx context.Context, address string) (net.Listener, error) {
	if ui.Loopback(address) {
		return new(net.ListenConfig).Listen(ctx, "tcp", address)
	}
	if !filepath.IsAbs(address) {
		return nil, fmt.Errorf("%q: logins are not encrypted; give the absolute path of a socket, or 127.0.0.1:PORT", address)
	}
	l, err := serving.Bind(address, "", "")
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(address, 0o666); err != nil { // the relay is not root
		l.Close()
		return nil, err
	}
	return l, nil
}

// Run implements [component.Component].
func (s *Portal) Run(ctx context.Context) error {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	return serving.ServeHTTP(ctx, &http.Server{
		Handler:           s.handler(),
		Protocols:         protocols,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       time.Minute,
		ErrorLog:          slog.NewLogLogger(s.config.Logger.Handler(), slog.LevelDebug),
	}, s.listener)
}

// Close closes the listener. Usually Run has done that already.
func (s *Portal) Close() error { s.listener.Close(); return nil }

func (s *Portal) handler() http.Handler {
	page := s.page.Handler()
	mux := http.NewServeMux()
	mux.Handle(Prefix, s.logins.Handler())
	mux.Handle(varvev1connect.AgentServiceOpenPageProcedure,
		connect.NewUnaryHandler(varvev1connect.AgentServiceOpenPageProcedure, s.openPage, connect.WithReadMaxBytes(1<<10)))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/varve.v1.") {
			s.config.API(s.lookup(r.Header)).ServeHTTP(w, r)
			return
		}
		page.ServeHTTP(w, r)
	})
	return mux
}

// lookup returns a function that gives the present rights of a request's login.
func (s *Portal) lookup(h http.Header) func() (access.Actor, error) {
	current := s.logins.Lookup(h)
	return func() (access.Actor, error) {
		rights, err := current()
		if err != nil {
			return access.Actor{}, connect.NewError(connect.CodeUnauthenticated, err)
		}
		return access.Reader("kubernetes:"+rights.User, rights.Limit), nil
	}
}

// openPage makes a link to the portal's web UI, instead of the node's.
func (s *Portal) openPage(
	_ context.Context, r *connect.Request[varvev1.OpenPageRequest],
) (*connect.Response[varvev1.OpenPageResponse], error) {
	lookup := s.lookup(r.Header())
	actor, err := lookup()
	if err != nil {
		return nil, err
	}
	if r.Msg.AllowChanges {
		return nil, connect.NewError(connect.CodePermissionDenied, errors.New("--allow-changes: a login only reads; leave the flag out"))
	}
	link := s.page.Link(ui.Rights{API: s.config.API(lookup), Owner: actor.Name})
	return connect.NewResponse(&varvev1.OpenPageResponse{Url: "http://" + forwarded + link}), nil
}
