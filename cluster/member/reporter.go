package member

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/x/offload"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// ErrNewRole says that this node becomes a voter or a worker. The agent must start its parts again.
var ErrNewRole = errors.New("this node has another role now")

// Files in a state directory.
const (
	AuthorityFile   = "authority.pem" // only voters have it
	CredentialsFile = "node.pem"
	WorkerFile      = "follows" // exists if the node follows the log instead of replicating it
	JoinedFile      = "joined"  // exists if the node has joined its cluster, instead of starting it
)

// Votes returns whether the node of a state directory replicates the log with Raft.
func Votes(stateDir string) bool {
	_, err := os.Stat(filepath.Join(stateDir, WorkerFile))
	return errors.Is(err, fs.ErrNotExist)
}

// MayJoin returns whether a machine may join another cluster: it has started its own, and is still the only
// node. A machine that has joined a cluster stays there, even if the other nodes are gone.
func MayJoin(stateDir, id string) bool {
	_, err := os.Stat(filepath.Join(stateDir, JoinedFile))
	return errors.Is(err, fs.ErrNotExist) && Alone(stateDir, id)
}

// setVotes changes the role for the next start of the agent's parts.
func setVotes(stateDir string, votes bool) error {
	path := filepath.Join(stateDir, WorkerFile)
	if !votes {
		return os.WriteFile(path, nil, 0o640)
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Reporter does the tasks of each node in a cluster: it reports to the leader, learns the voters' addresses,
// renews its certificate, and changes its role if the leader tells it to.
type Reporter struct {
	// Names are further DNS names and addresses for this node's certificate.
	Names         []string
	askedForNames time.Time

	Peers       *Peers
	Admitter    *Admitter
	Coordinator *Coordinator // nil: this node does not vote
	Clock       *Clock
	Heads       *Heads
	StateDir    string
	Timers      Timers
	// OnLeaderRevision gets the leader's newest revision; optional.
	OnLeaderRevision func(log.Revision)
	Logger           *slog.Logger

	failing        atomic.Pointer[failing]
	refusal        atomic.Pointer[string] // see Refusal
	upgradeEndsNS  atomic.Int64
	receivingHeads atomic.Bool   // see hear
	disk           offload.Queue // see write
	sendVocabulary bool          // the leader has asked which events this node can read
}

// failing says since when no leader has accepted a report, and why.
type failing struct {
	since time.Time
	err   error
}

// Err returns why no leader accepts this node's reports, so that nothing can be appended here. It returns nil
// if one does, and during a short election.
func (d *Reporter) Err() error {
	f := d.failing.Load()
	if f == nil {
		return nil
	}
	return fmt.Errorf("no leader has heard of this node for %s: %w", time.Since(f.since).Round(time.Second), f.err)
}

// UpgradeEndsNS returns upgrade_ends_unix_ns of the leader's last answer.
func (d *Reporter) UpgradeEndsNS() int64 { return d.upgradeEndsNS.Load() }

// Run sends the results of current to the leader, until ctx ends. The error is ErrNewRole or ErrRemoved.
func (d *Reporter) Run(ctx context.Context, current func() Report) error {
	defer func() { _ = d.disk.Flush(context.WithoutCancel(ctx)) }() // the agent's next parts read the files
	for range timing.Ticks(ctx, d.Timers.reportEvery()) {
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

func (d *Reporter) report(ctx context.Context, current func() Report) error {
	if d.Coordinator != nil {
		leader, leads := d.Coordinator.Leads()
		d.Peers.set(d.Coordinator.Peers(), leader)
		if err := d.write(d.Peers.save); err != nil {
			return err
		}
		if leads {
			return d.renewAsLeader()
		}
	}
	running := ctx
	ctx, cancel := context.WithTimeout(ctx, DefaultSilentAfter/2)
	defer cancel()
	r := current()
	m := &varvev1.ReportRequest{
		Revision: uint64(r.Revision), FirstRevision: uint64(r.First), Problems: r.Problems,
		TimeUnixNs: time.Now().UnixNano(), Voter: r.Voter, Chain: r.Chain[:], StateDigest: r.Digest[:],
		Head: d.Heads.next(), VocabularyId: ownVocabularyID(), UpgradeWaitNs: int64(r.UpgradeWait), EnforcedRevision: uint64(r.Enforced),
	}
	if d.sendVocabulary {
		m.Vocabulary = log.CurrentVocabulary().String()
	}
	key, err := d.renewalKey()
	if err != nil {
		return err
	}
	if key != nil {
		m.PublicKey, m.CertificateNames = key.Public(), d.Names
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
	d.Peers.set(PeersOf(answer.Peers), answer.Leader)
	if err := d.write(d.Peers.save); err != nil {
		return err
	}
	d.receiveHeads(running, answer.Heads)
	if d.OnLeaderRevision != nil {
		d.OnLeaderRevision(log.Revision(answer.Revision))
	}
	d.refusal.Store(&answer.Refusal)
	d.upgradeEndsNS.Store(answer.UpgradeEndsUnixNs)
	d.sendVocabulary = answer.WantVocabulary
	d.Clock.compareWith(time.Unix(0, answer.TimeUnixNs), asked)
	if err := d.write(func() error { return d.saveCertificate(key, answer.Certificate, answer.Issuers) }); err != nil {
		return err
	}
	return d.applyRole(answer, r.Voter)
}

// write saves a file. It does not wait for a disk that hangs, because the next report must tell the leader about that
// disk. It then returns nil, and may leave the file as it is: each report saves what is still missing.
func (d *Reporter) write(save func() error) error {
	if d.disk.Stalled() {
		return nil
	}
	result := make(chan error, 1)
	d.disk.Do(0, func() {
		err := save()
		if result <- err; err != nil && d.disk.Stalled() {
			d.Logger.Warn("a slow write to the state directory has failed; the node tries again", "error", err)
		}
	})
	select {
	case err := <-result:
		return err
	default:
		return nil
	}
}

// receiveHeads handles heads of other nodes. It does not wait for the disk, so that a node whose disk hangs can still report
// that.
func (d *Reporter) receiveHeads(ctx context.Context, heads []string) {
	if d.receivingHeads.Swap(true) {
		return // the disk has not stored the last ones yet
	}
	go func() {
		defer d.receivingHeads.Store(false)
		d.Heads.Receive(ctx, heads)
	}()
}

// renewAsLeader does at the leader what other nodes do with the answer to their report.
func (d *Reporter) renewAsLeader() error {
	key, err := d.renewalKey()
	if err != nil || key == nil {
		return err
	}
	n, ok := d.Admitter.Log.View().NodeByServer(d.Coordinator.Self)
	if !ok {
		return nil
	}
	certificate, err := d.Admitter.Renew(n, key.Public(), d.Names)
	if errors.Is(err, ErrAskAgain) {
		return nil // the Rotator reports it
	}
	if err != nil {
		return err
	}
	certificate, issuers := d.Admitter.Authority.WithIssuers(certificate)
	return d.saveCertificate(key, certificate, issuers)
}

// applyRole changes the node's role if the leader's answer says so.
func (d *Reporter) applyRole(answer *varvev1.ReportResponse, votes bool) error {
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

// namesPause is the time between two requests for names. An older leader gives none.
const namesPause = 15 * time.Second

// renewalKey returns a new key if the certificate must be renewed, else nil.
func (d *Reporter) renewalKey() (*trust.Key, error) {
	c, err := trust.Open(filepath.Join(d.StateDir, CredentialsFile))
	if err != nil {
		return nil, err
	}
	lacks := func(name string) bool {
		return !slices.Contains(c.Certificate().DNSNames, name) && c.Certificate().VerifyHostname(name) != nil
	}
	lacksName := slices.ContainsFunc(d.Names, lacks) && time.Since(d.askedForNames) > namesPause
	if lacksName {
		d.askedForNames = time.Now()
	}
	if !lacksName && !needsRenewal(c.Certificate(), d.Clock.Cluster()) && !lacksNewCA(d.Admitter.Log.View(), c.Authorities()) {
		return nil, nil
	}
	return trust.NewKey()
}

// needsRenewal reports whether half of a certificate's time is over, or a clock that was ahead has issued it.
func needsRenewal(c *x509.Certificate, now time.Time) bool {
	return c.NotAfter.Sub(now) <= certificateLife/2 || now.Before(c.NotBefore)
}

// saveCertificate stores a renewed certificate. issuers is empty if the leader has an older version.
func (d *Reporter) saveCertificate(key *trust.Key, certificate, issuers []byte) error {
	if key == nil || len(certificate) == 0 {
		return nil
	}
	d.Admitter.files.Lock()
	defer d.Admitter.files.Unlock()
	path := filepath.Join(d.StateDir, CredentialsFile)
	old, err := trust.Open(path)
	if err != nil {
		return err
	}
	if len(issuers) == 0 {
		issuers = old.Authority()
	}
	view := d.Admitter.Log.View()
	if lacksNewCA(view, issuers) && !lacksNewCA(view, old.Authorities()) {
		return nil // the leader answered before the rotation began
	}
	bundle, err := key.Bundle(certificate, issuers)
	if err != nil {
		return err
	}
	renewed, err := trust.Parse(bundle)
	if err != nil {
		return err
	}
	trusted, err := renewed.Since(oldestTrusted(view.Rotation())) // the leader may have answered before a retirement
	if err != nil {
		return err
	}
	if trusted != nil {
		bundle = trusted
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
