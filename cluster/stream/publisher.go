package stream

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/history"
)

const (
	// maxPending is the limit of unsent data for one follower. Messages that arrive when it is three quarters
	// full are dropped. maxPayload is enough for the largest message: an answer that ends with an event of
	// log.MaxEventBytes.
	maxPending = 16 << 20
	maxPayload = 4 << 20
	// connectTime is how long a client may take for its first message. It is long, because many clients may
	// connect at once.
	connectTime = 15 * time.Second
)

// Log has the methods of raftlog.Log that a Publisher needs.
type Log interface {
	log.Reader
	View() fsm.View
	History() *history.History
	Changed() <-chan struct{}
	Wait(context.Context, log.Revision) error
	Err() error
	ReadRecent(ctx context.Context, first, last log.Revision, fn func(log.Record) error) error
	Committing() bool
}

// Publisher serves the followers of one voter.
type Publisher struct {
	log         Log
	logger      *slog.Logger
	server      *server.Server
	key         string // the Publisher's own user name at its server
	questions   chan *nats.Msg
	groups      groups
	connections atomic.Int64 // of followers, also before they are in a group
	head        newestHead
	states      stateCache
	answers     sharedAnswers
	limiter     transferLimiter

	// Memory that send reuses, because each garbage collection delays appends.
	batch  []log.Record
	events []byte
	blocks history.BlockEncoder

	stop    context.CancelFunc
	working sync.WaitGroup
}

// Publish starts to publish the new records of a log.
func Publish(l Log, logger *slog.Logger) (*Publisher, error) {
	p := &Publisher{log: l, logger: logger, key: newName(), questions: make(chan *nats.Msg, 4096), states: stateCache{log: l}}
	if err := p.start(); err != nil {
		return nil, fmt.Errorf("publish the log: %w", errors.Join(err, p.Close()))
	}
	return p, nil
}

func (p *Publisher) start() (err error) {
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	p.server, err = server.NewServer(&server.Options{
		ServerName: "varve", DontListen: true, NoLog: true, NoSigs: true, NoSystemAccount: true,
		MaxPayload: maxPayload, MaxPending: maxPending, MaxSubs: 16, NoFastProducerStall: true, AuthTimeout: connectTime.Seconds(),
		CustomClientAuthentication: authentication{p},
	})
	if err != nil {
		return err
	}
	p.server.Start()
	if err := p.addGroup(); err != nil {
		return err
	}
	for range requestWorkers {
		p.working.Go(func() { p.answerAll(ctx, p.questions) })
	}
	p.working.Go(func() {
		if err := p.publish(ctx); ctx.Err() == nil && !errors.Is(err, log.ErrClosed) {
			p.logger.Error("this node no longer publishes the log; workers will follow other voters", "error", err)
		}
		p.stop()
	})
	return nil
}

// Close ends all connections.
func (p *Publisher) Close() error {
	p.stop()
	p.working.Wait()
	p.states.running.Wait()
	p.groups.close()
	if p.server != nil {
		p.server.Shutdown()
		p.server.WaitForShutdown()
	}
	return nil
}

// Serve serves the connections of a listener, until the listener or the Publisher is closed. The connections
// must already be authenticated, because every client may read the log.
func (p *Publisher) Serve(l net.Listener) error {
	for {
		c, err := l.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			return err
		}
		if p.groups.needMore(int(p.connections.Add(1))) {
			if err := p.addGroup(); err != nil {
				p.logger.Warn("messages to many workers may delay appends", "error", err)
			}
		}
		go p.connect(c)
	}
}

// connect copies data between a connection and the NATS server, until one of them ends.
func (p *Publisher) connect(outside net.Conn) {
	defer p.connections.Add(-1)
	defer outside.Close()
	inside, err := p.server.InProcessConn()
	if err != nil {
		return // the server is shutting down
	}
	go func() {
		defer inside.Close()
		_, _ = io.Copy(inside, outside) // the error does not matter, only that the connection has ended
	}()
	_, _ = io.Copy(outside, inside)
}

// Followers returns the number of connected followers.
func (p *Publisher) Followers() int { return followersOf(p.groups.list()) }

// newName returns a random name that cannot be guessed.
func newName() string {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

// authentication gives each client the permissions in the package's comment. cluster/port has already checked
// that the client is a node.
type authentication struct{ publisher *Publisher }

// Check implements server.Authentication.
func (a authentication) Check(c server.ClientAuthentication) bool {
	name := c.GetOpts().Username
	if name == a.publisher.key { // its password is the name of a group
		account, err := a.publisher.server.LookupAccount(c.GetOpts().Password)
		c.RegisterUser(&server.User{Username: name, Account: account})
		return err == nil
	}
	if b, err := hex.DecodeString(name); err != nil || len(b) != 16 {
		return false
	}
	c.RegisterUser(&server.User{Username: name, Account: a.publisher.groups.smallest().account, Permissions: &server.Permissions{
		Publish:   &server.SubjectPermission{Allow: []string{prefixAsk + name + ".*"}},
		Subscribe: &server.SubjectPermission{Allow: []string{subjectsLog, prefixTo + name + ".>"}},
	}})
	return true
}
