package server

import (
	"context"
	"crypto/x509"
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

	"github.com/varve-net/varve/internal/socket"
	"github.com/varve-net/varve/internal/system"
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

	scope   *eventpb.Scope // what a delegate may append; nil for other roles
	rotates bool           // the server has checked a step of a rotation of the CA
}

// Proto converts the actor to the message in events.
func (a Actor) Proto() *eventpb.Actor {
	return &eventpb.Actor{Role: a.Role, Name: a.Name, Scope: a.scope}
}

// peer is the client at the other end of a connection. On the unix socket, its rights are checked once for
// each connection: the kernel reports the credentials at the time of connect(2). A client with a certificate
// is looked up in the log at each call.
type peer struct {
	actor       Actor
	err         error               // why the client may not call
	certificate *x509.Certificate   // nil over the unix socket
	shown       []*x509.Certificate // the whole chain, which begins with certificate
	readOnly    bool                // the client has a reader's rights, whatever its certificate allows
}

type peerKey struct{}

// identify finds the client of a new connection, and stores it in the context. It is used as http.Server.ConnContext.
func (a authenticator) identify(ctx context.Context, c net.Conn) context.Context {
	if shown := certificateOf(c); shown != nil && a.lookupCertificate != nil {
		return context.WithValue(ctx, peerKey{}, &peer{certificate: shown})
	}
	var p peer
	cred, login := socket.Caller(c) // an unknown caller is refused
	if p.actor, p.err = a.actor(cred); p.err == nil {
		p.actor.Name += login
	}
	return context.WithValue(ctx, peerKey{}, &p)
}

// authenticator decides who may call: on the unix socket root, the agent's own user and members of groups;
// over TCP, clients with a certificate.
type authenticator struct {
	uid       uint32
	group     string // members may call, "" for none
	readers   string // members may use calls that change nothing, "" for none
	restorers string // members may also restore snapshots, if they may call; "" for none

	lookupCertificate func(*x509.Certificate) (Actor, error) // nil: no calls over TCP
	worker            bool                                   // this node refuses users' changes of the cluster; voters accept them
	voters            func() []string                        // their addresses
}

// actor turns a connection's credentials, nil for none, into an Actor.
func (a authenticator) actor(cred *system.Process) (Actor, error) {
	if cred == nil {
		return Actor{}, connect.NewError(connect.CodeUnauthenticated, fmt.Errorf("the connection carries no credential: connect over the agent's unix socket"))
	}
	name := fmt.Sprintf("unix:uid=%d,gid=%d,pid=%d", cred.Uid, cred.Gid, cred.Pid)
	owner := cred.Uid == 0 || cred.Uid == a.uid
	if owner || inGroup(a.group, cred) {
		return Actor{Role: eventpb.Role_ROLE_ADMIN, Name: name, MayRestore: owner || inGroup(a.restorers, cred)}, nil
	}
	if inGroup(a.readers, cred) {
		return Actor{Role: eventpb.Role_ROLE_READER, Name: name}, nil
	}
	return Actor{}, denied("user %d may not use varve: run as root or join the group %q", cred.Uid, a.group)
}

func inGroup(group string, cred *system.Process) bool {
	if group == "" {
		return false
	}
	g, err := user.LookupGroup(group)
	if err != nil {
		return false
	}
	if g.Gid == strconv.FormatUint(uint64(cred.Gid), 10) {
		return true
	}
	u, err := user.LookupId(strconv.FormatUint(uint64(cred.Uid), 10))
	if err != nil {
		return false
	}
	ids, err := u.GroupIds()
	return err == nil && slices.Contains(ids, g.Gid)
}

// readsOnly returns whether a method changes nothing, according to its description (idempotency_level).
// gRPC's own services for reflection and health also change nothing.
func readsOnly(path string) bool {
	if strings.HasPrefix(path, "/grpc.reflection.") || strings.HasPrefix(path, "/grpc.health.v1.Health/") {
		return true
	}
	m := methodOf(path)
	if m == nil {
		return false
	}
	options, ok := m.Options().(*descriptorpb.MethodOptions)
	return ok && options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// methodOf returns the method that a path calls, or nil.
func methodOf(path string) protoreflect.MethodDescriptor {
	service, method, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + method))
	if err != nil {
		return nil
	}
	m, _ := d.(protoreflect.MethodDescriptor)
	return m
}

// errUnidentified is the error of a request without an identified connection.
var errUnidentified = connect.NewError(connect.CodeUnauthenticated, fmt.Errorf("the request did not come through the agent's socket"))

// ActorFrom returns the authenticated caller of a handler.
func ActorFrom(ctx context.Context) Actor {
	if p, ok := ctx.Value(peerKey{}).(*peer); ok && p.err == nil {
		return p.actor
	}
	return Actor{}
}

// authenticate wraps h so that only authenticated callers reach it. It comes before the handlers of all
// methods, so a new method cannot be added without it.
func (a authenticator) authenticate(h http.Handler) http.Handler {
	errors := connect.NewErrorWriter()
	serve := func(w http.ResponseWriter, r *http.Request) {
		err := error(errUnidentified)
		if p, ok := r.Context().Value(peerKey{}).(*peer); ok {
			if err = p.err; err == nil {
				err = a.permit(p.actor, r.URL.Path)
			}
		}
		if err == nil {
			h.ServeHTTP(w, r)
			return
		}
		if errors.IsSupported(r) {
			_ = errors.Write(w, r, err)
			return
		}
		http.Error(w, err.Error(), http.StatusForbidden)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p, ok := r.Context().Value(peerKey{}).(*peer); ok && p.certificate != nil {
			a.serveWithCertificate(w, r, p, serve)
			return
		}
		serve(w, r)
	})
}
