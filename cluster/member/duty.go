package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/log"
)

// ErrNewRole says that this node becomes a voter or a worker. The agent must start its parts again.
var ErrNewRole = errors.New("this node has another role now")

// Files in a state directory.
const (
	AuthorityFile   = "authority.pem" // only voters have it
	CredentialsFile = "node.pem"
	workerFile      = "follows" // exists if the node follows the log instead of replicating it
	joinedFile      = "joined"  // exists if the node has joined its cluster, instead of starting it
)

// Votes returns whether the node of a state directory replicates the log with Raft.
func Votes(stateDir string) bool {
	_, err := os.Stat(filepath.Join(stateDir, workerFile))
	return errors.Is(err, fs.ErrNotExist)
}

// MayJoin returns whether a machine may join another cluster: it has started its own, and is still the only
// node. A machine that has joined a cluster stays there, even if the other nodes are gone.
func MayJoin(stateDir, id string) bool {
	_, err := os.Stat(filepath.Join(stateDir, joinedFile))
	return errors.Is(err, fs.ErrNotExist) && Alone(stateDir, id)
}

// setVotes changes the role for the next start of the agent's parts.
func setVotes(stateDir string, votes bool) error {
	path := filepath.Join(stateDir, workerFile)
	if !votes {
		return os.WriteFile(path, nil, 0o640)
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Duty does the tasks of each node in a cluster: it reports to the leader, learns the voters' addresses,
// renews its certificate, and changes its role if the leader tells it to.
type Duty struct {
	Peers    *Peers
	Gate     *Gate
	Council  *Council // nil: this node does not vote
	Clock    *Clock
	Heads    *Heads
	StateDir string
	// Expect gets the leader's newest revision; nil: this node votes.
	Expect func(log.Revision)
	Logger *slog.Logger

	failing atomic.Pointer[failing]
	hearing atomic.Bool // see hear
	tell    bool        // the leader has asked which events this node can read
}

// failing says since when no leader has accepted a report, and why.
type failing struct {
	since time.Time
	err   error
}

// Err returns why no leader accepts this node's reports, so that nothing can be appended here. It returns nil
// if one does, and during a short election.
func (d *Duty) Err() error {
	f := d.failing.Load()
	if f == nil {
		return nil
	}
	return fmt.Errorf("no leader has heard of this node for %s: %w", time.Since(f.since).Round(time.Second), f.err)
}

// Run sends the results of current to the leader, until ctx ends. The error is ErrNewRole or ErrRemoved.
func (d *Duty) Run(ctx context.Context, current func() Report) error {
	for range timing.Every(ctx, reportEvery) {
		began := time.Now()
		err := d.report(ctx, current)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, ErrNewRole), errors.Is(err, ErrRemoved):
			return err
		case err == nil:
			d.failing.Store(nil)
		case d.failing.Load() == nil:
			d.failing.Store(&failing{began, err})
			d.Logger.Warn("no leader accepts this node's report; everything in force stays in force, and the node tries again", "error", err)
		}
	}
	return nil
}

func (d *Duty) report(ctx context.Context, current func() Report) error {
	if d.Council != nil {
		leader, leads := d.Council.Leads()
		if err := d.Peers.Know(d.Council.Peers(), leader); err != nil {
			return err
		}
		if leads {
			return d.lead()
		}
	}
	running := ctx
	ctx, cancel := context.WithTimeout(ctx, silentAfter/2)
	defer cancel()
	r := current()
	m := &varvev1.ReportRequest{
		Revision: uint64(r.Revision), FirstRevision: uint64(r.First), Problems: r.Problems,
		TimeUnixNs: time.Now().UnixNano(), Voter: r.Voter, Chain: r.Chain[:], StateDigest: r.Digest[:],
		Head: d.Heads.next(), VocabularyId: log.CurrentVocabulary().ID(),
	}
	if d.tell {
		m.Vocabulary = log.CurrentVocabulary().String()
	}
	key, err := d.renewal()
	if err != nil {
		return err
	}
	if key != nil {
		m.PublicKey = key.Public()
	}
	asked := time.Now()
	var answer *varvev1.ReportResponse
	if _, err := d.Peers.askLeader(ctx, func(id string) error {
		a, err := d.Peers.service(id).Report(ctx, connect.NewRequest(m))
		if err == nil {
			answer = a.Msg
		}
		return err
	}); err != nil {
		return err
	}
	if err := d.Peers.Know(PeersOf(answer.Peers), answer.Leader); err != nil {
		return err
	}
	d.hear(running, answer.Heads)
	if d.Expect != nil {
		d.Expect(log.Revision(answer.Revision))
	}
	d.tell = answer.WantVocabulary
	d.Clock.compareWith(time.Unix(0, answer.TimeUnixNs), asked)
	if err := d.renewed(key, answer.Certificate); err != nil {
		return err
	}
	return d.obey(answer, r.Voter)
}

// hear handles heads of other nodes. It does not wait for the disk, so that a node whose disk hangs can still report
// that.
func (d *Duty) hear(ctx context.Context, heads []string) {
	if d.hearing.Swap(true) {
		return // the disk has not stored the last ones yet
	}
	go func() {
		defer d.hearing.Store(false)
		d.Heads.Hear(ctx, heads)
	}()
}

// lead does at the leader what other nodes do with the answer to their report.
func (d *Duty) lead() error {
	key, err := d.renewal()
	if err != nil || key == nil {
		return err
	}
	n, ok := d.Gate.Log.View().NodeByServer(d.Council.Self)
	if !ok {
		return nil
	}
	certificate, err := d.Gate.Certify(d.Council.Self, key.Public(), n.PeerAddress)
	if err != nil {
		return err
	}
	return d.renewed(key, certificate)
}

// obey changes the node's role if the leader's answer says so.
func (d *Duty) obey(answer *varvev1.ReportResponse, votes bool) error {
	if answer.Vote == votes {
		return nil
	}
	if answer.Vote {
		a, err := trust.ParseAuthority(answer.Authority)
		if err == nil {
			err = a.Save(filepath.Join(d.StateDir, AuthorityFile))
		}
		if err != nil {
			return fmt.Errorf("authority of the cluster: %w", err)
		}
	}
	if err := setVotes(d.StateDir, answer.Vote); err != nil {
		return err
	}
	d.Logger.Info("the cluster gives this node another role", "votes", answer.Vote)
	return ErrNewRole
}

// renewal returns a new key if half of the certificate's time is over, else nil.
func (d *Duty) renewal() (*trust.Key, error) {
	c, err := trust.Open(filepath.Join(d.StateDir, CredentialsFile))
	if err != nil {
		return nil, err
	}
	if time.Until(c.Certificate().NotAfter) > certificateLife/2 {
		return nil, nil
	}
	return trust.NewKey()
}

func (d *Duty) renewed(key *trust.Key, certificate []byte) error {
	if key == nil || len(certificate) == 0 {
		return nil
	}
	path := filepath.Join(d.StateDir, CredentialsFile)
	old, err := trust.Open(path)
	if err != nil {
		return err
	}
	bundle, err := key.Bundle(certificate, old.Authority())
	if err != nil {
		return err
	}
	return trust.Save(path, bundle)
}

// PeersOf converts peers of the protocol.
func PeersOf(all []*varvev1.Peer) []Peer {
	out := make([]Peer, len(all))
	for i, p := range all {
		out[i] = Peer{ID: p.Id, Name: p.Name, Address: p.Address}
	}
	return out
}
