// Package access finds out who calls the API, and decides which calls they may make.
package access

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/log/eventpb"
)

// Actor is an authenticated caller.
type Actor struct {
	Role eventpb.Role
	Name string // "unix:uid=0,gid=0,pid=4711" or "tls:name=anna,id=k3v7w2ma"
	ID   string // id of the caller's certificate; empty over the unix socket
	// MayRestore says that the caller may restore snapshots. Not everybody who may change policies may do
	// this.
	MayRestore bool

	holder string         // see [Holder]
	scope  *eventpb.Scope // what a delegate may append; nil for other roles
	limit  *tenant.Limit  // what a reader sees; nil: everything
}

// Reader returns an actor who may only read, and only within a limit, unless that is nil.
func Reader(name string, limit *tenant.Limit) Actor {
	return Actor{Role: eventpb.Role_ROLE_READER, Name: name, limit: limit}
}

// Holder returns the name in an actor's certificate, or "". A renewal keeps it.
func Holder(a Actor) string { return a.holder }

// LimitFrom returns what the caller of a handler sees; nil: everything.
func LimitFrom(ctx context.Context) *tenant.Limit { return ActorFrom(ctx).limit }

// Proto converts the actor to the message in events.
func (a Actor) Proto() *eventpb.Actor {
	return &eventpb.Actor{Role: a.Role, Name: a.Name, Scope: a.scope}
}

// Peer is the client at the other end of a connection. On the unix socket, its rights are checked once for
// each connection: the kernel reports the credentials at the time of connect(2). A client with a certificate
// is looked up in the log at each call.
type Peer struct {
	Actor       Actor
	err         error               // why the client may not call
	Certificate *x509.Certificate   // nil over the unix socket
	Shown       []*x509.Certificate // the whole chain, which begins with certificate
	ReadOnly    bool                // the client has a reader's rights, whatever its certificate allows
	// Lookup returns the present rights of a client without a certificate, if they can change. It must not block.
	Lookup func() (Actor, error)
}

type peerKey struct{}

// WithPeer returns a context for the calls of a client.
func WithPeer(ctx context.Context, p *Peer) context.Context {
	return context.WithValue(ctx, peerKey{}, p)
}

// PeerFrom returns the client of a call.
func PeerFrom(ctx context.Context) (*Peer, bool) {
	p, ok := ctx.Value(peerKey{}).(*Peer)
	return p, ok
}

// Identify finds the client of a new connection, and stores it in the context. It is used as http.Server.ConnContext.
func (a Authenticator) Identify(ctx context.Context, c net.Conn) context.Context {
	if shown := CertificateOf(c); shown != nil && a.LookupCertificate != nil {
		return WithPeer(ctx, &Peer{Certificate: shown})
	}
	var p Peer
	cred, login := socket.Caller(c) // an unknown caller is refused
	p.Actor, p.err = a.actor(cred)
	if p.err == nil {
		p.Actor.Name += login + userNames(cred.Uid, login)
	}
	return WithPeer(ctx, &p)
}

// Authenticator decides who may call: on the unix socket root, the agent's own user and members of groups;
// over TCP, clients with a certificate.
type Authenticator struct {
	UID       uint32
	Group     string // members may call, "" for none
	Readers   string // members may use calls that change nothing, "" for none
	Restorers string // members may also restore snapshots, if they may call; "" for none

	LookupCertificate func(*x509.Certificate) (Actor, error) // nil: no calls over TCP
	Worker            func() bool                            // this node refuses users' changes of the cluster; voters accept them. May be nil
	Voters            func() []string                        // their addresses
}

// actor turns a connection's credentials, nil for none, into an Actor.
func (a Authenticator) actor(cred *system.Process) (Actor, error) {
	if cred == nil {
		return Actor{}, connect.NewError(connect.CodeUnauthenticated,
			fmt.Errorf("the connection carries no credential: connect over the agent's unix socket"))
	}
	name := fmt.Sprintf("unix:uid=%d,gid=%d,pid=%d", cred.Uid, cred.Gid, cred.Pid)
	owner := cred.Uid == 0 || cred.Uid == a.UID
	if owner || inGroup(a.Group, cred) {
		return Actor{Role: eventpb.Role_ROLE_ADMIN, Name: name, MayRestore: owner || inGroup(a.Restorers, cred)}, nil
	}
	if inGroup(a.Readers, cred) {
		return Actor{Role: eventpb.Role_ROLE_READER, Name: name}, nil
	}
	return Actor{}, Denied("user %d may not use varve: run as root or join the group %q", cred.Uid, a.Group)
}

func inGroup(group string, cred *system.Process) bool {
	if group == "" {
		return false
	}
	g, err := user.LookupGroup(group) // in doubt, no access
	if err != nil {
		return false
	}
	if g.Gid == strconv.FormatUint(uint64(cred.Gid), 10) {
		return true
	}
	u, err := user.LookupId(strconv.FormatUint(uint64(cred.Uid), 10)) // in doubt, no access
	if err != nil {
		return false
	}
	ids, err := u.GroupIds()
	return err == nil && slices.Contains(ids, g.Gid)
}

// ReadsOnly returns whether a method changes nothing, according to its description (idempotency_level).
// gRPC's own services for reflection and health also change nothing.
func ReadsOnly(path string) bool {
	if strings.HasPrefix(path, "/grpc.reflection.") || strings.HasPrefix(path, "/grpc.health.v1.Health/") {
		return true
	}
	m := MethodOf(path)
	if m == nil {
		return false
	}
	options, ok := m.Options().(*descriptorpb.MethodOptions)
	return ok && options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// MethodOf returns the method that a path calls, or nil.
func MethodOf(path string) protoreflect.MethodDescriptor {
	service, method, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + method))
	if err != nil {
		return nil
	}
	m, _ := d.(protoreflect.MethodDescriptor)
	return m
}

// ErrUnidentified is the error of a request without an identified connection.
var ErrUnidentified = connect.NewError(connect.CodeUnauthenticated, fmt.Errorf("the request did not come through the agent's socket"))

// ActorFrom returns the authenticated caller of a handler.
func ActorFrom(ctx context.Context) Actor {
	if p, ok := PeerFrom(ctx); ok && p.err == nil {
		return p.Actor
	}
	return Actor{}
}

// IsDelegate reports whether the caller of a handler may append only within a scope.
func IsDelegate(ctx context.Context) bool { return ActorFrom(ctx).scope != nil }

// Authenticate wraps h so that only authenticated callers reach it. It comes before the handlers of all
// methods, so a new method cannot be added without it.
func (a Authenticator) Authenticate(h http.Handler) http.Handler {
	errors := connect.NewErrorWriter()
	serve := func(w http.ResponseWriter, r *http.Request) {
		err := error(ErrUnidentified)
		if p, ok := PeerFrom(r.Context()); ok {
			if err = p.err; err == nil {
				err = a.Permit(p.Actor, r.URL.Path)
			}
		}
		if err == nil {
			h.ServeHTTP(w, r)
			return
		}
		if errors.IsSupported(r) {
			_ = errors.Write(w, r, err) // fails only if the client has gone
			return
		}
		http.Error(w, err.Error(), http.StatusForbidden)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p, ok := PeerFrom(r.Context()); ok && (p.Certificate != nil || p.Lookup != nil) {
			a.serveWhilePermitted(w, r, p, serve)
			return
		}
		serve(w, r)
	})
}

// ErrMayNotRestore is the error for a caller without the right to restore snapshots.
var ErrMayNotRestore = errors.New("you may not restore a snapshot: run as root, " +
	"join the group that the agent's --restore-group names, or call with a certificate of a restorer; you may use --dry-run")

// MayRestore returns an error if the caller may not restore snapshots.
func MayRestore(ctx context.Context, dryRun bool) error {
	if dryRun || ActorFrom(ctx).MayRestore {
		return nil
	}
	return connect.NewError(connect.CodePermissionDenied, ErrMayNotRestore)
}

// Denied returns the error for a call that its caller may not make.
func Denied(format string, args ...any) error {
	return connect.NewError(connect.CodePermissionDenied, fmt.Errorf(format, args...))
}
