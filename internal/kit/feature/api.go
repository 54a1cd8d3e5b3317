package feature

import (
	"net/http"
	"strings"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/changes"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/api/states"
)

// Provider is a feature whose values the handlers of other features use. The server calls Provide of all features, in the
// order of their list, before it calls the first Routes.
type Provider interface {
	Provide(*API)
}

// Router is a feature that has handlers. Routes may use what any [Provider] has provided.
type Router interface {
	Routes(*API)
}

// API is what a feature builds its handlers from, and adds them to. Each server has its own.
type API struct {
	APIConfig
	*Shared

	Access  access.Authenticator
	States  *states.Reader
	Writer  *changes.Writer
	Guard   *middleware.Linearizer
	Issuer  *membership.CredentialIssuer
	Files   *serving.Writer
	Checker *health.Checker
	// HandlerFor returns the whole API with the rights of a peer. Only a running handler may call it.
	HandlerFor func(*access.Peer) http.Handler

	// Mux has the calls of authenticated clients.
	Mux *http.ServeMux
	// Options are for each Connect handler on Mux. They are nil until all features have provided their values.
	Options connect.HandlerOption
	// Interceptors become a part of Options, so only Provide may add one.
	Interceptors []connect.Interceptor
	// Middleware gets each request for Mux before its body is read. The first one is the outermost.
	Middleware []func(http.Handler) http.Handler
	// ServiceNames are the services that gRPC's reflection and health list, also those that this server does not answer.
	ServiceNames []string
	// HealthNames are further names for gRPC's health.
	HealthNames []string

	// JoinMux has the calls on the join port. Nobody has authenticated their callers.
	JoinMux *http.ServeMux
	// JoinOptions are for each Connect handler on JoinMux.
	JoinOptions connect.HandlerOption
}

// Handle adds a Connect service to Mux, and its name to ServiceNames. It takes the results of a generated NewXHandler.
func (a *API) Handle(path string, h http.Handler) {
	a.Mux.Handle(path, h)
	a.List(strings.Trim(path, "/"))
}

// List adds to ServiceNames. It is for services that are not added with Handle.
func (a *API) List(names ...string) { a.ServiceNames = append(a.ServiceNames, names...) }

// NewAppender returns an appender of staged changes, for one service.
func (a *API) NewAppender() *changes.StagedAppender {
	return &changes.StagedAppender{Writer: a.Writer, Admit: a.Admit, Logger: a.Logger}
}
