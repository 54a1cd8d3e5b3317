package access

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/log/eventpb"
)

// CertificateOf returns the client's certificate, or nil if c is not a TLS connection.
func CertificateOf(c net.Conn) *x509.Certificate {
	secure, ok := c.(*tls.Conn)
	if !ok {
		return nil
	}
	shown := secure.ConnectionState().PeerCertificates
	if len(shown) == 0 {
		return nil
	}
	return shown[0]
}

// CertificateActor returns to whom a certificate belongs, according to the log's current state. A node's certificate is
// valid as long as the node belongs to the cluster, even after it has expired, so that a node that was off
// for a long time can ask for a new one.
func CertificateActor(view fsm.View, c *x509.Certificate) (Actor, error) {
	id, err := trust.IDOf(c)
	if err != nil {
		return Actor{}, connect.NewError(connect.CodeUnauthenticated, err)
	}
	if n, ok := view.NodeByServer(id); ok {
		return Actor{Role: eventpb.Role_ROLE_NODE, Name: fmt.Sprintf("tls:node=%s,id=%s", n.Name, id), ID: id}, nil
	}
	now := time.Now()
	if err := trust.CheckTime(c, now); err != nil {
		return Actor{}, connect.NewError(connect.CodeUnauthenticated, err)
	}
	known, ok := view.Credential(id)
	expired := ok && known.ExpiresNS != 0 && known.ExpiresNS <= now.UnixNano()
	if !ok || known.Kind != eventpb.CredentialKind_CERTIFICATE || expired {
		err := connect.NewError(connect.CodeUnauthenticated,
			fmt.Errorf("certificate %s is no longer valid: it was revoked, or its node was removed; an admin can make another one", id))
		if d, derr := connect.NewErrorDetail(&varvev1.NotInLog{Revision: uint64(view.Revision())}); derr == nil {
			err.AddDetail(d)
		}
		return Actor{}, err
	}
	a := Actor{Role: known.Role, Name: fmt.Sprintf("tls:name=%s,id=%s", known.Name, id), ID: id, holder: known.Name}
	switch known.Role {
	case eventpb.Role_ROLE_ADMIN:
		return a, nil
	case eventpb.Role_ROLE_READER:
		if known.Scope != nil {
			a.limit = tenant.Of(known.Scope.ReadNamespaces...)
		}
		return a, nil
	case eventpb.Role_ROLE_DELEGATE:
		a.scope = known.Scope
		return a, nil
	case eventpb.Role_ROLE_RESTORER: // an admin who may also restore snapshots
		a.Role, a.MayRestore = eventpb.Role_ROLE_ADMIN, true
		return a, nil
	default:
		return Actor{}, Denied("certificate %s has a role that allows no calls: %v", id, known.Role)
	}
}

// recheckInterval is how often the server checks whether the caller of a running call still has its rights.
const recheckInterval = time.Second

var errNarrowed = connect.NewError(connect.CodePermissionDenied, errors.New("you have lost the right to see a namespace; ask again"))

// serveWhilePermitted answers a caller whose rights can change. It ends the call if the caller loses some meanwhile.
func (a Authenticator) serveWhilePermitted(w http.ResponseWriter, r *http.Request, p *Peer, serve http.HandlerFunc) {
	lookup := p.Lookup
	if p.Certificate != nil {
		lookup = func() (Actor, error) { return a.LookupCertificate(p.Certificate) }
	}
	now := &Peer{Certificate: p.Certificate, ReadOnly: p.ReadOnly, Lookup: p.Lookup}
	if r.TLS != nil {
		now.Shown = r.TLS.PeerCertificates
	}
	now.Actor, now.err = lookup()
	if p.ReadOnly {
		now.Actor = Actor{Role: eventpb.Role_ROLE_READER, Name: now.Actor.Name, ID: now.Actor.ID, limit: now.Actor.limit}
	}
	ctx, end := context.WithCancelCause(WithPeer(r.Context(), now))
	defer end(nil)
	var look *time.Timer
	look = time.AfterFunc(time.Hour, func() {
		actor, err := lookup()
		switch {
		case err != nil:
			end(err)
		case !actor.limit.Covers(now.Actor.limit):
			end(errNarrowed)
		case ctx.Err() == nil: // Stop has no effect while this function runs
			look.Reset(recheckInterval)
		}
	})
	look.Reset(recheckInterval) // start the timer only now, because the function uses the variable
	defer look.Stop()
	serve(w, r.WithContext(ctx))
}

// PeerService is the path of the service for calls between nodes.
const PeerService = "/varve.v1.PeerService/"

// forDelegates are the changing methods that a delegate may call. They change nothing but by the caller's own events,
// which log.Authorize checks against the scope.
var forDelegates = []string{
	varvev1connect.LogServiceAppendProcedure, varvev1connect.LogServiceAppendStreamProcedure,
	varvev1connect.PolicyServiceApplyProcedure, varvev1connect.PolicyServiceDeleteProcedure, varvev1connect.ObjectServiceApplyProcedure,
}

// forwarded are the changing methods that a node may call for its user. Their handler refuses a worker. Root on any
// other node is an admin of the cluster anyway.
var forwarded = []string{varvev1connect.EndpointServiceSetLabelsProcedure, varvev1connect.EndpointServiceConfigureProcedure}

// Permit returns an error if an actor may not call a method.
func (a Authenticator) Permit(actor Actor, procedure string) error {
	isNode, forNodes := actor.Role == eventpb.Role_ROLE_NODE, strings.HasPrefix(procedure, PeerService)
	method := path.Base(procedure)
	switch {
	case forNodes && !isNode:
		return Denied("only nodes of the cluster may call %s", method)
	case forNodes, ReadsOnly(procedure):
		return nil
	case isNode && slices.Contains(forwarded, procedure):
		return nil
	case isNode:
		return Denied("nodes may not call %s", method)
	case actor.Role == eventpb.Role_ROLE_READER && actor.ID != "":
		return Denied("you may only read: %s needs the certificate of an admin", method)
	case actor.Role == eventpb.Role_ROLE_READER && !strings.HasPrefix(actor.Name, "unix:"):
		return Denied("you may only read: %s needs the rights of an admin", method)
	case actor.Role == eventpb.Role_ROLE_READER:
		return Denied("you may only read: to call %s, run as root or join the group %q", method, a.Group)
	case actor.Role == eventpb.Role_ROLE_DELEGATE && !slices.Contains(forDelegates, procedure):
		return Denied("%s needs the certificate of an admin; yours may change only %s",
			method, phrase.Scope(actor.scope.GetNamespaces(), actor.scope.GetStreams()))
	case a.Worker != nil && a.Worker() && !isNodeLocal(procedure):
		return a.NeedVoterError("this node never votes, so it may change only its own part of the cluster")
	default:
		return nil
	}
}

// isNodeLocal returns whether a method changes only the called node, if that is a worker. All other changing
// methods change the state of the cluster.
func isNodeLocal(procedure string) bool {
	switch procedure {
	case varvev1connect.LogServiceConfirmBackupProcedure, varvev1connect.LogServiceRecordBackupProcedure,
		varvev1connect.ClusterServiceHandOverProcedure:
		return true
	}
	return strings.HasPrefix(procedure, "/"+varvev1connect.EndpointServiceName+"/") || strings.HasPrefix(procedure, ProfilesPath)
}

// NeedVoterError returns the error for a call that only a voter can answer. It has the voters' addresses. If the
// client of package api calls over TCP, it then calls a voter automatically.
func (a Authenticator) NeedVoterError(why string) error {
	var voters []string
	if a.Voters != nil {
		voters = a.Voters()
	}
	err := connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf(
		"%s; call a voter with your own certificate: varve --server %s", why, cmp.Or(strings.Join(voters, " or "), "HOST")))
	if detail, e := connect.NewErrorDetail(&varvev1.AskVoters{Addresses: voters}); e == nil {
		err.AddDetail(detail)
	}
	return err
}

// ProfilesPath is the path of Go's profiles.
const ProfilesPath = "/debug/pprof/"
