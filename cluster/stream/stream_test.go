package stream

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

const noiseBytes = 200 << 10

// appendNoise appends an event of random bytes, which cannot be compressed. The state rejects it, but it is
// in the log.
func appendNoise(t testing.TB, l *raftlog.Log) {
	t.Helper()
	noise := make([]byte, noiseBytes)
	_, _ = rand.Read(noise) // never fails
	if _, err := l.Append(t.Context(), namespaceSet("noise", hex.EncodeToString(noise))); err != nil {
		t.Fatal(err)
	}
}

// A connected client may read the log, but cannot disturb others.
func TestFollowersMayOnlyRead(t *testing.T) {
	s := newStation(t, openVoter(t))
	connect := func(name string) (*nats.Conn, chan error) {
		c, err := s.dial(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		denied := make(chan error, 10)
		nc, err := nats.Connect("", nats.InProcessServer(dialled{c}), nats.UserInfo(name, ""), nats.NoReconnect(),
			nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { denied <- err }))
		if err != nil {
			return nil, nil
		}
		t.Cleanup(nc.Close)
		return nc, denied
	}
	if nc, _ := connect("publisher"); nc != nil {
		t.Error("connected under a name that is none")
	}
	me, victim := newName(), newName()
	nc, denied := connect(me)
	for _, subject := range []string{subjectRecords, subjectHead, prefixTo + victim + ".x", prefixAsk + victim + ".read", "else"} {
		if err := nc.Publish(subject, []byte("x")); err != nil {
			t.Fatal(err)
		}
		if err := <-denied; !errors.Is(err, nats.ErrPermissionViolation) {
			t.Errorf("publish to %s: %v", subject, err)
		}
	}
	for _, subject := range []string{">", prefixAsk + ">", prefixTo + victim + ".>", "$SYS.>"} {
		if _, err := nc.SubscribeSync(subject); err != nil {
			t.Fatal(err)
		}
		if err := <-denied; !errors.Is(err, nats.ErrPermissionViolation) {
			t.Errorf("subscribe to %s: %v", subject, err)
		}
	}
	// An answer goes only to the client that asked, whichever reply subject it sends.
	other, _ := connect(victim)
	inbox, err := other.SubscribeSync(prefixTo + victim + ".>")
	if err != nil {
		t.Fatal(err)
	}
	log, err := other.SubscribeSync(subjectRecords)
	if err != nil {
		t.Fatal(err)
	}
	mine, err := nc.SubscribeSync(prefixTo + me + ".>")
	if err != nil {
		t.Fatal(err)
	}
	if err := other.Flush(); err != nil {
		t.Fatal(err)
	}
	for _, reply := range []string{prefixTo + victim + ".x", subjectRecords, prefixTo + me + ".x"} {
		if err := nc.PublishRequest(prefixAsk+me+"."+askHead, reply, nil); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := mine.NextMsgWithContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := other.Flush(); err != nil {
		t.Fatal(err)
	}
	for _, sub := range []*nats.Subscription{inbox, log} {
		if n, _, err := sub.Pending(); n != 0 || err != nil {
			t.Errorf("%d answers went to somebody else (%v)", n, err)
		}
	}
}

func TestReadInPieces(t *testing.T) {
	voter := openVoter(t)
	fill(t, voter, 3)
	for range 6 {
		appendNoise(t, voter)
	}
	fill(t, voter, 300)
	s := newStation(t, voter)
	source := NewSource(Config{Dial: s.dial})
	defer source.Close()
	next := log.Revision(2)
	err := source.Read(t.Context(), 2, 1000, func(r log.Record) error {
		want, err := voter.History().Record(t.Context(), next)
		if err != nil || r.Chain != want.Chain || r.Revision != next || log.Leaf(r.Event) != log.Leaf(want.Event) {
			t.Fatalf("revision %d: %v, chain %s", r.Revision, err, r.Chain)
		}
		next++
		return nil
	})
	if err != nil || next != 310 {
		t.Errorf("read up to revision %d: %v", next-1, err)
	}
}

func TestGate(t *testing.T) {
	g, now := new(transferLimiter), time.Now()
	for i := range maxTransfers {
		if !g.enter(fmt.Sprint(i), now) {
			t.Error("refused while there is room")
		}
	}
	if g.enter("more", now) || !g.enter("0", now) {
		t.Error("the gate lets in who should wait, or keeps out who is inside")
	}
	if !g.enter("more", now.Add(transferTime+1)) {
		t.Error("who went away without a word keeps others out")
	}
}

// Any worker can send this request.
func TestNegativeOffset(t *testing.T) {
	s := stateCache{log: openVoter(t)}
	if _, _, err := s.piece(stateRequest{Offset: -1}); err == nil {
		t.Error("it was answered")
	}
}
