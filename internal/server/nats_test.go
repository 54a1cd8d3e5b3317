package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/nats-io/nats.go"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/greeting"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

const subscribeSubject = "varve.v1.LogService.Subscribe"

// natsReader is a stock NATS client.
type natsReader struct {
	*nats.Conn
	t      *testing.T
	errors chan error // those of no request
}

// named makes a NATS client name a protocol, so that the node answers without a delay.
func named() []nats.Option {
	return []nats.Option{nats.Secure(&tls.Config{NextProtos: []string{port.Log}}), nats.TLSHandshakeFirst()}
}

func (k *remoteKit) dialNATS(t *testing.T, bundle []byte, options ...nats.Option) (*natsReader, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "reader.pem")
	if err := os.WriteFile(file, bundle, 0o600); err != nil {
		t.Fatal(err)
	}
	r := &natsReader{t: t, errors: make(chan error, 100)}
	var err error
	r.Conn, err = nats.Connect("tls://"+k.address, append(options,
		nats.ClientCert(file, file), nats.RootCAs(file), nats.Timeout(testwait.Patience), nats.NoReconnect(),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { r.errors <- err }))...)
	if err == nil {
		t.Cleanup(r.Close)
	}
	return r, err
}

func (k *remoteKit) overNATS(t *testing.T, bundle []byte, options ...nats.Option) *natsReader {
	t.Helper()
	r, err := k.dialNATS(t, bundle, options...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// ask sends a request, and returns the subscription of its inbox. window may be "".
func (r *natsReader) ask(subject, request, window string) *nats.Subscription {
	r.t.Helper()
	m := &nats.Msg{Subject: subject, Reply: nats.NewInbox(), Data: []byte(request)}
	if window != "" {
		m.Header = nats.Header{"Varve-Window": {window}}
	}
	s, err := r.SubscribeSync(m.Reply)
	if err = errors.Join(err, r.PublishMsg(m)); err != nil {
		r.t.Fatal(err)
	}
	return s
}

func (r *natsReader) next(s *nats.Subscription) *nats.Msg {
	r.t.Helper()
	m, err := s.NextMsg(testwait.Patience)
	if err != nil {
		r.t.Fatal(err)
	}
	return m
}

func (r *natsReader) record(s *nats.Subscription) (*varvev1.Record, *nats.Msg) {
	r.t.Helper()
	m, record := r.next(s), new(varvev1.Record)
	if err := pbjson.Unmarshal(m.Data, record); err != nil {
		r.t.Fatalf("%s: %v", m.Data, err)
	}
	return record, m
}

// complains waits for an error that belongs to no request.
func (r *natsReader) complains(want error) {
	r.t.Helper()
	testwait.True(r.t, "the client gets an error", func() bool { return len(r.errors) > 0 })
	if err := <-r.errors; !errors.Is(err, want) {
		r.t.Errorf("got %v, want %v", err, want)
	}
}

func (k *remoteKit) relabel(t *testing.T, times int) {
	t.Helper()
	for range times {
		if err := label(k.Client, fmt.Sprint("team-", k.log.View().Revision())); err != nil {
			t.Fatal(err)
		}
	}
}

func TestNATSReaderGetsWhatTheAPIShows(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]nats.Option{"INFO first": nil, "TLS first": named()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := newRemoteKit(t, newAuthority(t))
			_, bundle := k.person(t, "siem", eventpb.Role_ROLE_READER)
			k.relabel(t, 3)
			r := k.overNATS(t, bundle, options...)
			records := r.ask(subscribeSubject, `{"after":"1"}`, "")
			k.relabel(t, 3)
			want, err := k.as(t, bundle).Log.Read(t.Context(), connect.NewRequest(&varvev1.ReadRequest{First: 2}))
			if err != nil {
				t.Fatal(err)
			}
			defer want.Close()
			n := 0
			for ; want.Receive(); n++ {
				if got, _ := r.record(records); !proto.Equal(got, want.Msg()) {
					t.Fatalf("got %v, want %v", got, want.Msg())
				}
			}
			if n != 7 {
				t.Errorf("%d records, want 7: %v", n, want.Err())
			}
			m, err := r.Request("varve.v1.NamespaceService.List", nil, testwait.Patience)
			if err != nil || !strings.Contains(string(m.Data), `"name":"shop"`) {
				t.Errorf("a request with one answer: %v, %v", m, err)
			}
			one := r.ask("varve.v1.LogService.Read", `{"first":"3","last":"3"}`, "")
			if got, _ := r.record(one); got.Revision != 3 || len(r.next(one).Data) != 0 {
				t.Errorf("got %v, want revision 3 and then an empty message", got)
			}
		})
	}
}

// An admin too can only read.
func TestNATSClientsOnlyRead(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	_, bundle := k.person(t, "anna", eventpb.Role_ROLE_ADMIN)
	r, other := k.overNATS(t, bundle, named()...), k.overNATS(t, bundle, named()...)
	all, err := other.SubscribeSync(">")
	if err = errors.Join(err, other.Flush()); err != nil {
		t.Fatal(err)
	}
	before := k.log.View().Revision()
	for _, tt := range []struct{ subject, request, window, want string }{
		{"varve.v1.LogService.Append", `{"events":[{"namespaceSet":{"name":"shop"}}]}`, "",
			`{"error":{"code":"permission_denied","message":"over NATS you may only read`},
		{"varve.v1.PeerService.Commit", `{}`, "", `"permission_denied"`},
		{"varve.log.records", `{}`, "", "is no method of the API"},
		{subscribeSubject, `{"aftre":"1"}`, "", `unknown field`},
		{subscribeSubject, `{}`, "many", `Varve-Window`},
		{"varve.v1.PolicyService.Get", `{}`, "", `{"error":{"code":"invalid_argument"`},
	} {
		if got := string(r.next(r.ask(tt.subject, tt.request, tt.window)).Data); !strings.Contains(got, tt.want) {
			t.Errorf("%s %s: %s, want %s", tt.subject, tt.request, got, tt.want)
		}
	}
	if now := k.log.View().Revision(); now != before {
		t.Errorf("the log grew from revision %d to %d", before, now)
	}
	if err := r.Publish("_INBOX.other", []byte("{}")); err != nil {
		t.Fatal(err)
	}
	r.complains(nats.ErrPermissionViolation)
	if _, err := r.SubscribeSync("varve.log.*"); err != nil {
		t.Fatal(err)
	}
	r.complains(nats.ErrPermissionViolation)
	if err := other.Flush(); err != nil {
		t.Fatal(err)
	}
	if n, _, err := all.Pending(); n != 0 || err != nil {
		t.Errorf("another client got %d messages: %v", n, err)
	}
}

func TestRevokedNATSReaderIsCutOff(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	id, bundle := k.person(t, "siem", eventpb.Role_ROLE_READER)
	idle, busy := k.overNATS(t, bundle, named()...), k.overNATS(t, bundle, named()...)
	busy.record(busy.ask(subscribeSubject, `{}`, "1")) // the call now waits for an acknowledgement
	if _, err := k.Certificates.Revoke(t.Context(), connect.NewRequest(&varvev1.RevokeCertificateRequest{Id: id})); err != nil {
		t.Fatal(err)
	}
	for _, r := range []*natsReader{idle, busy} {
		r.complains(nats.ErrAuthRevoked)
		testwait.True(t, "the connection ends", r.IsClosed)
	}
	if _, err := k.dialNATS(t, bundle, named()...); err == nil || !strings.Contains(err.Error(), "was revoked") {
		t.Errorf("a new connection: %v", err)
	}
}

func TestSlowNATSReaderLosesNothingAndDelaysNobody(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	_, bundle := k.person(t, "siem", eventpb.Role_ROLE_READER)
	r := k.overNATS(t, bundle, named()...)
	slow, fast := r.ask(subscribeSubject, `{}`, "2"), r.ask(subscribeSubject, `{}`, "")

	// This client never reads its socket, and asks for more than the socket holds.
	pair, err := tls.X509KeyPair(bundle, bundle)
	if err != nil {
		t.Fatal(err)
	}
	tcp, err := net.Dial("tcp", k.address)
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	stuck := tls.Client(greeting.Skip(tcp),
		&tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true, NextProtos: []string{port.Log}})
	if err := errors.Join(stuck.Handshake(), tcp.(*net.TCPConn).SetReadBuffer(4096)); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(stuck, "CONNECT {}\r\nSUB in 1\r\n", strings.Repeat("PUB "+subscribeSubject+" in 0\r\n\r\n", 16))
	for range 16 {
		if _, err := k.Log.Append(t.Context(), appendRequest(noteTo("large", `"`+strings.Repeat("x", 60_000)+`"`))); err != nil {
			t.Fatal(err)
		}
	}

	head := uint64(k.log.View().Revision())
	for revision := range head {
		if got, _ := r.record(fast); got.Revision != revision+1 {
			t.Fatalf("revision %d, want %d", got.Revision, revision+1)
		}
	}
	if n, _, _ := slow.Pending(); n > 2 {
		t.Errorf("%d messages are unacknowledged in a window of 2", n)
	}
	for revision := range head {
		got, m := r.record(slow)
		if err := m.Respond(nil); err != nil || got.Revision != revision+1 {
			t.Fatalf("revision %d, want %d: %v", got.Revision, revision+1, err)
		}
	}
}

func TestLimitsOfANATSReader(t *testing.T) {
	t.Parallel()
	k := newRemoteKit(t, newAuthority(t))
	_, bundle := k.person(t, "greedy", eventpb.Role_ROLE_READER)
	var all []*natsReader
	for range 32 {
		all = append(all, k.overNATS(t, bundle, named()...))
	}
	if _, err := k.dialNATS(t, bundle, named()...); err == nil || !strings.Contains(err.Error(), "has 32 connections") {
		t.Errorf("one connection more: %v", err)
	}
	var open *nats.Subscription
	for range 64 {
		open = all[0].ask(subscribeSubject, `{"after":"1"}`, "")
		all[0].record(open)
	}
	if _, err := all[0].SubscribeSync("more"); err != nil {
		t.Fatal(err)
	}
	all[0].complains(nats.ErrMaxSubscriptionsExceeded)
	refused := func() bool {
		m, err := all[1].Request("varve.v1.NamespaceService.List", nil, testwait.Patience)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(string(m.Data), "has 64 open requests")
	}
	if !refused() {
		t.Error("one request more was answered")
	}
	_, second := k.person(t, "modest", eventpb.Role_ROLE_READER)
	modest := k.overNATS(t, second, named()...)
	modest.record(modest.ask(subscribeSubject, `{}`, ""))

	if err := open.Unsubscribe(); err != nil {
		t.Fatal(err)
	}
	testwait.True(t, "the request has ended with its subscription", func() bool { return !refused() })
	all[0].Close()
	testwait.Until(t, "another connection fits", func(context.Context) error {
		_, err := k.dialNATS(t, bundle, named()...)
		return err
	})
}
