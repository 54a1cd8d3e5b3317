package server

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// newRotationKit is the only voter of a cluster whose worker w1 has never reported. Its authority is a copy of the first CA.
func newRotationKit(t *testing.T, change ...func(*Config)) *remoteKit {
	t.Helper()
	dir, logger := t.TempDir(), slog.New(slog.DiscardHandler)
	k := new(remoteKit)
	var rotator *member.Rotator
	k.kit = newKit(t, func(c *Config) {
		l, _ := c.Log.(*raftlog.Log)
		self := l.Members()[0].ID
		made := member.NewCluster(dir, self, "127.0.0.1")
		credentials, opened := trust.Open(filepath.Join(dir, member.CredentialsFile))
		vocabularies, stored := member.OpenVocabularies(dir, self, "test", new(raftlog.Latest))
		var loaded, copied error
		c.CA, loaded = trust.Load(filepath.Join(dir, member.AuthorityFile))
		k.authority, copied = trust.Load(filepath.Join(dir, member.AuthorityFile))
		if err := errors.Join(made, opened, stored, loaded, copied); err != nil {
			t.Fatal(err)
		}
		gate := &member.Admitter{Log: l, Authority: c.CA, Cluster: testCluster, Node: testNode, Logger: logger}
		coordinator := &member.Coordinator{Log: l, Self: self, Clock: new(member.Clock), Vocabularies: vocabularies, Logger: logger}
		rotator = &member.Rotator{Admitter: gate, Credentials: credentials, Coordinator: coordinator, StateDir: dir, Logger: logger}
		c.Members = &Membership{
			Self: self, Address: "127.0.0.1:1", Admitter: gate, Coordinator: coordinator, Rotator: rotator, Mesh: new(mesh.Mesh), Await: l.Wait,
			Report: func(map[string]error) member.Report { return member.Report{} },
		}
		for _, fn := range change {
			fn(c)
		}
	})
	joined := &eventpb.NodeJoined{
		Name: "w1", ServerId: "w1", PeerAddress: "127.0.0.1:1", Addresses: [][]byte{{192, 0, 2, 2}}, Worker: true, FromPools: true,
	}
	_, err := log.AppendOne(t.Context(), k.log, &eventpb.Event{
		Actor:      &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "test"},
		Origin:     &eventpb.Origin{Cluster: testCluster, Node: "w1", ServerId: "w1"},
		JournalSeq: 1, Payload: &eventpb.Event_NodeJoined{NodeJoined: joined},
	})
	if err != nil {
		t.Fatal(err)
	}
	p, err := port.Listen(t.Context(), port.Config{Address: "127.0.0.1:0", Credentials: rotator.Credentials, Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	k.address = p.Addr().String()
	var running sync.WaitGroup
	running.Go(func() { rotator.Run(t.Context(), k.log.Changed, p.DropUntrusted) })
	running.Go(func() {
		if err := errors.Join(k.server.ServeRemote(t.Context(), p.Listener(port.API)), p.Close()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	return k
}

// node returns the client of a node with these credentials. It accepts any server, so that only the server refuses.
func (k *remoteKit) node(t *testing.T, bundle []byte) varvev1connect.PeerServiceClient {
	t.Helper()
	c, err := trust.Parse(bundle)
	if err != nil {
		t.Fatal(err)
	}
	config := c.Client("")
	config.VerifyConnection = func(tls.ConnectionState) error { return nil }
	transport := &http.Transport{TLSClientConfig: config}
	t.Cleanup(transport.CloseIdleConnections)
	return varvev1connect.NewPeerServiceClient(&http.Client{Transport: transport}, "https://"+k.address)
}

// renew reports for a node, and returns its new credentials.
func renew(ctx context.Context, node varvev1connect.PeerServiceClient) ([]byte, error) {
	key, err := trust.NewKey()
	if err != nil {
		return nil, err
	}
	r, err := node.Report(ctx, connect.NewRequest(&varvev1.ReportRequest{PublicKey: key.Public(), TimeUnixNs: time.Now().UnixNano()}))
	if err != nil {
		return nil, err
	}
	return key.Bundle(r.Msg.Certificate, r.Msg.Issuers)
}

func (k *remoteKit) rotate(ctx context.Context, force bool) error {
	_, err := k.Cluster.RotateCA(ctx, connect.NewRequest(&varvev1.RotateCARequest{Force: force}))
	return err
}

func (k *remoteKit) retire(ctx context.Context, force bool) error {
	_, err := k.Cluster.RetireCA(ctx, connect.NewRequest(&varvev1.RetireCARequest{Force: force}))
	return err
}

func refusedWith(t *testing.T, err error, words ...string) {
	t.Helper()
	for _, w := range words {
		if err == nil || !strings.Contains(err.Error(), w) {
			t.Errorf("the error is %v, want %q", err, w)
		}
	}
}

func TestTheOldCAIsRetiredOnlyIfNobodyNeedsIt(t *testing.T) {
	k, ctx := newRotationKit(t), t.Context()
	anna, oldCertificate := k.person(t, "anna", eventpb.Role_ROLE_ADMIN)
	token, tokenErr := k.Cluster.CreateToken(ctx, connect.NewRequest(&varvev1.CreateTokenRequest{}))
	_, err := k.Mesh.Connect(ctx, connect.NewRequest(&varvev1.ConnectClusterRequest{Facts: &varvev1.ClusterDescription{
		Name: "west", Authority: newAuthority(t).Certificate(), Addresses: []string{"127.0.0.1:1"},
	}}))
	refusedWith(t, k.retire(ctx, true), "no rotation is under way")
	if err := errors.Join(tokenErr, err, k.rotate(ctx, false)); err != nil {
		t.Fatal(err)
	}
	refusedWith(t, k.rotate(ctx, false), "is under way")
	_, newCertificate := k.person(t, "bert", eventpb.Role_ROLE_ADMIN)
	before, after := k.as(t, oldCertificate), k.as(t, newCertificate)
	if err := errors.Join(list(before), list(after)); err != nil {
		t.Fatal(err)
	}
	err = k.retire(ctx, false)
	refusedWith(t, err, "node w1", "certificate anna ("+anna+")", "token "+token.Msg.Id, "cluster west")
	if strings.Contains(apierr.Message(err), "bert") {
		t.Errorf("a new certificate is in the way: %v", err)
	}
	retired := &eventpb.CaRetired{Rotation: uint64(k.log.View().Rotation().Began)}
	_, err = k.Log.Append(ctx,
		connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_CaRetired{CaRetired: retired}}}}))
	refusedWith(t, err, "only `varve cluster rotate-ca`")
	if err := errors.Join(k.retire(ctx, true), list(after)); err != nil {
		t.Fatal(err)
	}
	if list(before) == nil {
		t.Error("a certificate of the retired CA works")
	}
}

func TestAReaderOfTheRetiredCALearnsWhyItIsCutOff(t *testing.T) {
	k, ctx := newRotationKit(t), t.Context()
	_, bundle := k.person(t, "anna", eventpb.Role_ROLE_READER)
	stream, err := k.as(t, bundle).Log.Subscribe(ctx, connect.NewRequest(new(varvev1.SubscribeRequest)))
	if err = errors.Join(err, k.rotate(ctx, false), k.retire(ctx, true)); err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	for stream.Receive() {
	}
	refusedWith(t, stream.Err(), "no longer valid")
}

func TestTheOldKeyGetsNothing(t *testing.T) {
	k, ctx := newRotationKit(t), t.Context()
	old := k.node(t, k.bundle(t, "w1", "127.0.0.1"))
	if err := k.rotate(ctx, false); err != nil {
		t.Fatal(err)
	}
	both, err := renew(ctx, old)
	if err != nil {
		t.Fatal(err)
	}
	refusedWith(t, k.retire(ctx, false), "node w1") // it may have failed to store the certificate
	renewed := k.node(t, both)
	if _, err := renew(ctx, renewed); err != nil {
		t.Fatal(err)
	}
	_, err = renew(ctx, old)
	refusedWith(t, err, "no longer counts")

	// This connection stays open.
	stateAt := func(ctx context.Context) error {
		_, err := old.StateAt(ctx, connect.NewRequest(&varvev1.StateAtRequest{}))
		return err
	}
	if err := errors.Join(stateAt(ctx), k.retire(ctx, false)); err != nil {
		t.Fatal(err)
	}
	testwait.True(t, "the end of the old connection", func() bool { return stateAt(ctx) != nil })
	if _, err := renew(ctx, old); err == nil {
		t.Error("the retired CA's key has got a certificate")
	}
	if b, err := renew(ctx, renewed); err != nil || strings.Count(string(b), "BEGIN CERTIFICATE") != 2 {
		t.Errorf("the node's next certificate is not only of the new CA: %v", err)
	}
}

// The only voter that had the new key has died before it could share it.
func TestARotationWhoseKeyIsLost(t *testing.T) {
	k, ctx := newRotationKit(t), t.Context()
	lost := &eventpb.CaRotated{OldCertificate: k.authority.Certificate(), NewCertificate: newAuthority(t).Certificate()}
	_, err := log.AppendOne(ctx, k.log, &eventpb.Event{
		Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}, Origin: &eventpb.Origin{Cluster: testCluster, Node: testNode},
		Payload: &eventpb.Event_CaRotated{CaRotated: lost},
	})
	other, encodeErr := newAuthority(t).Encode()
	if err := errors.Join(err, encodeErr); err != nil {
		t.Fatal(err)
	}
	_, err = k.node(t, k.bundle(t, "w1", "127.0.0.1")).ShareCA(ctx, connect.NewRequest(&varvev1.ShareCARequest{Authority: other}))
	refusedWith(t, err, "does not name this CA")
	_, err = k.Cluster.CreateToken(ctx, connect.NewRequest(&varvev1.CreateTokenRequest{}))
	refusedWith(t, err, "rotate-ca --force")
	refusedWith(t, k.retire(ctx, true), "the cluster would stop")
	if err := errors.Join(k.rotate(ctx, true), k.retire(ctx, true)); err != nil {
		t.Error(err)
	}
}

// overtakenLog appends the event first before each new credential.
type overtakenLog struct {
	*raftlog.Log
	first func() *eventpb.Event
}

func (l overtakenLog) Append(ctx context.Context, events ...*eventpb.Event) ([]log.Result, error) {
	if events[0].GetCredentialIssued() != nil {
		if _, err := log.AppendOne(ctx, l.Log, l.first()); err != nil {
			return nil, err
		}
	}
	return l.Log.Append(ctx, events...)
}

// Another voter begins a rotation while this one issues a credential.
func TestNoCredentialOfTheOldCACountsAsNew(t *testing.T) {
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	for name, issue := range map[string]func(*remoteKit) error{
		"certificate": func(k *remoteKit) error {
			_, err := k.Certificates.Create(t.Context(), connect.NewRequest(&varvev1.CreateCertificateRequest{
				Name: "anna", Role: eventpb.Role_ROLE_ADMIN, PublicKey: key.Public(),
			}))
			return err
		},
		"token": func(k *remoteKit) error {
			_, err := k.Cluster.CreateToken(t.Context(), connect.NewRequest(&varvev1.CreateTokenRequest{}))
			return err
		},
		"invitation": func(k *remoteKit) error {
			_, err := k.Mesh.Invite(t.Context(), connect.NewRequest(&varvev1.InviteClusterRequest{}))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			next := newAuthority(t).Certificate()
			k := newRotationKit(t, func(c *Config) {
				l, _ := c.Log.(*raftlog.Log)
				overtaken := overtakenLog{l, func() *eventpb.Event {
					return &eventpb.Event{
						Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}, Origin: &eventpb.Origin{Cluster: testCluster, Node: testNode},
						Payload: &eventpb.Event_CaRotated{CaRotated: &eventpb.CaRotated{OldCertificate: c.CA.Certificate(), NewCertificate: next}},
					}
				}}
				c.Log, c.Members.Admitter.Log = overtaken, overtaken
			})
			refusedWith(t, issue(k), "has just begun")
			for c := range k.log.View().Credentials() {
				t.Errorf("%s is listed as valid", c.ID)
			}
		})
	}
}

func TestRetiringWaitsForNodesThatRun(t *testing.T) {
	k, ctx := newRotationKit(t), t.Context()
	old := k.node(t, k.bundle(t, "w1", "127.0.0.1"))
	if _, err := renew(ctx, old); err != nil {
		t.Fatal(err)
	}
	if err := k.rotate(ctx, false); err != nil {
		t.Fatal(err)
	}
	var retiring sync.WaitGroup
	defer retiring.Wait()
	retiring.Go(func() {
		if r, err := k.Cluster.RetireCA(ctx, connect.NewRequest(&varvev1.RetireCARequest{Force: true})); err != nil || len(r.Msg.CutOff) > 0 {
			t.Errorf("got %v, %v; want nobody cut off", r, err)
		}
	})
	both, err := renew(ctx, old)
	if err == nil {
		_, err = renew(ctx, k.node(t, both))
	}
	if err != nil {
		t.Error(err)
	}
}

// A step of a rotation may come between the signing of a certificate and the answer.
func TestACertificateComesWithItsOwnCAs(t *testing.T) {
	var authority *trust.Authority
	k := newRotationKit(t, func(c *Config) { authority = c.CA })
	node := k.node(t, k.bundle(t, "w1", "127.0.0.1"))
	first, second := k.authority, newAuthority(t)
	ctx, stop := context.WithCancel(t.Context())
	var rotating sync.WaitGroup
	defer rotating.Wait()
	defer stop()
	rotating.Go(func() {
		for old, next := first, second; ctx.Err() == nil; old, next = next, old {
			authority.Rotate(old.Certificate(), next)
			authority.Rotate(next.Certificate(), nil)
		}
	})
	key, err := trust.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	for renewals := 0; renewals < 50; {
		r, err := node.Report(ctx, connect.NewRequest(&varvev1.ReportRequest{PublicKey: key.Public(), TimeUnixNs: time.Now().UnixNano()}))
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Msg.Certificate) == 0 { // its CA is retired already
			continue
		}
		if _, err := key.Bundle(r.Msg.Certificate, r.Msg.Issuers); err != nil {
			t.Fatal(err)
		}
		renewals++
	}
}
