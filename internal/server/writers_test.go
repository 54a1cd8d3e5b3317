package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/clustermesh"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/middleware"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

func TestEveryWriterIsClassified(t *testing.T) {
	left := maps.Clone(middleware.Writers)
	for _, name := range newKit(t).server.wired().api.ServiceNames {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
		service, ok := d.(protoreflect.ServiceDescriptor)
		if !ok {
			t.Fatalf("service %s: %v", name, err)
		}
		for i := range service.Methods().Len() {
			procedure := fmt.Sprintf("/%s/%s", name, service.Methods().Get(i).Name())
			if access.ReadsOnly(procedure) || strings.HasPrefix(procedure, access.PeerService) {
				continue
			}
			if middleware.Writers[procedure] == 0 {
				t.Errorf("%s has side effects; add it to writers", procedure)
			}
			delete(left, procedure)
		}
	}
	for procedure := range left {
		t.Errorf("writers has %s, which does not write", procedure)
	}
}

// laggingKit is a node that gets the events of its leader only when it catches up.
type laggingKit struct {
	*remoteKit
	refusals chan error            // the leader's next answers, before it names its newest revision
	missing  chan []*eventpb.Event // what the node gets at its next catch-up
}

func newLaggingKit(t *testing.T) laggingKit {
	t.Helper()
	k := laggingKit{refusals: make(chan error, 1), missing: make(chan []*eventpb.Event, 1)}
	leader := httptest.NewTLSServer(connect.NewUnaryHandler(varvev1connect.PeerServiceCommitProcedure,
		func(context.Context, *connect.Request[varvev1.CommitRequest]) (*connect.Response[varvev1.CommitResponse], error) {
			select {
			case err := <-k.refusals:
				return nil, err
			default:
				return connect.NewResponse(new(varvev1.CommitResponse)), nil
			}
		}))
	t.Cleanup(leader.Close)
	dial := func(_ context.Context, address, _, _ string) (*tls.Conn, error) {
		return tls.Dial("tcp", address, leader.Client().Transport.(*http.Transport).TLSClientConfig)
	}
	peers, err := member.OpenPeers(t.TempDir(), "self", dial, new(raftlog.Latest))
	if err == nil {
		err = peers.Update([]member.Peer{{ID: "leader", Name: "leader", Address: leader.Listener.Addr().String()}}, "leader")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(peers.Close)
	k.remoteKit = newRemoteKit(t, newAuthority(t), func(c *Config) {
		c.Members = &Membership{Self: "self", Peers: peers, Await: func(ctx context.Context, _ log.Revision) (err error) {
			select {
			case events := <-k.missing:
				_, err = k.server.wired().api.Writer.AppendAs(ctx, Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}, events...)
			default:
			}
			return err
		}}
	})
	return k
}

func (k laggingKit) applyWeb(t *testing.T, dryRun bool) (varvev1.AppliedPolicy_Action, error) {
	t.Helper()
	const manifest = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web}, spec: {podSelector: {}}}`
	r, err := k.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: manifest, DryRun: dryRun}))
	if err != nil {
		return 0, err
	}
	return r.Msg.Policies[0].Action, nil
}

func TestUnchangedIsDecidedAfterCatchingUp(t *testing.T) {
	k := newLaggingKit(t)
	if _, err := k.applyWeb(t, false); err != nil {
		t.Fatal(err)
	}
	ref := slices.Collect(k.log.View().Policies())[0].Set.Ref
	k.missing <- []*eventpb.Event{{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: ref}}}}

	k.refusals <- errors.New("no quorum")
	if action, err := k.applyWeb(t, true); err != nil || action != varvev1.AppliedPolicy_UNCHANGED {
		t.Errorf("a dry run needs no leader: %v, %v", action, err)
	}
	_, err := k.applyWeb(t, false)
	codeIs(t, err, connect.CodeUnavailable)

	k.refusals <- apierr.Invalid("no events") // as a worker of an older release, which is asked during an election
	if action, err := k.applyWeb(t, false); err != nil || action != varvev1.AppliedPolicy_CREATED {
		t.Errorf("the cluster has deleted the policy: %v, %v", action, err)
	}
}

func TestCatchingUpRevokesTheCaller(t *testing.T) {
	k := newLaggingKit(t)
	id, bundle := k.person(t, "anna", eventpb.Role_ROLE_ADMIN)
	k.missing <- []*eventpb.Event{{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: id}}}}
	_, err := k.as(t, bundle).Cluster.RevokeToken(t.Context(), connect.NewRequest(&varvev1.RevokeTokenRequest{Id: "other"}))
	codeIs(t, err, connect.CodeUnauthenticated)
}

func TestAnUnknownTokenIsNotRefusedWithoutALeader(t *testing.T) {
	for want, behind := range map[connect.Code]error{connect.CodePermissionDenied: nil, connect.CodeUnavailable: errors.New("no leader")} {
		k := newKit(t, func(c *Config) {
			c.Members = &Membership{Admitter: new(member.Admitter), Current: func() error { return behind }}
		})
		_, err := k.server.wired().api.Use[*nodes.Joiner]().Join(t.Context(), connect.NewRequest(&varvev1.JoinRequest{Token: "new"}))
		codeIs(t, err, want)
		_, err = k.server.wired().api.Use[*clustermesh.MeshService]().Meet(t.Context(), connect.NewRequest(&varvev1.MeetRequest{Token: "new"}))
		codeIs(t, err, want)
	}
}
