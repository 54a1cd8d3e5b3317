package member

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

// joinAgain is the remedy for a node that cannot get a certificate of the new CA.
const joinAgain = "stop its agent, run `varve cleanup --delete-state`, and let it join with a new token"

// Rotator makes a node's certificates and CA keys follow the rotations of the CA in the log (ADR 95).
type Rotator struct {
	Admitter    *Admitter
	Credentials *trust.Credentials // read from CredentialsFile
	Peers       *Peers
	Coordinator *Coordinator // nil: this node does not vote
	StateDir    string
	Logger      *slog.Logger

	// The lock of the Admitter guards these three, and the files.
	offered *trust.Authority // a new CA, which counts when the log names it
	unsaved bool             // AuthorityFile lacks a change
	err     error            // of the last Sync

	mu      sync.Mutex
	began   log.Revision    // the rotation that the maps are about
	renewed map[string]bool // nodes that have reported with a certificate of the new CA, by server id
	shared  map[string]bool // voters that have stored the new CA's key, by server id
}

// Rotation returns the last rotation. It ignores one of an earlier epoch, if this epoch began with another CA.
func (r *Rotator) Rotation() fsm.Rotation {
	view := r.Admitter.Log.View()
	if view.Rotation().Began == 0 {
		return fsm.Rotation{} // without a look at the disk
	}
	return rotationFor(view, r.Credentials.Authorities())
}

func rotationFor(view fsm.View, authorities []byte) fsm.Rotation {
	if now := view.Rotation(); now.Began > 0 && (trust.Includes(authorities, now.Old) || trust.Includes(authorities, now.New)) {
		return now
	}
	return fsm.Rotation{}
}

// lacksNewCA reports whether the holder of these CAs still has to get the new one.
func lacksNewCA(view fsm.View, authorities []byte) bool {
	now := rotationFor(view, authorities)
	return now.Began > 0 && !trust.Includes(authorities, now.New)
}

// oldestTrusted returns the certificate of the oldest CA that counts.
func oldestTrusted(now fsm.Rotation) []byte {
	if now.InProgress() {
		return now.Old
	}
	return now.New
}

// rotationPause is the pause between two looks at the log.
const rotationPause = 50 * time.Millisecond

// Run calls Sync after each step of a rotation, and then afterSync, until ctx ends.
func (r *Rotator) Run(ctx context.Context, changed func() <-chan struct{}, afterSync func()) {
	var done fsm.Rotation
	for timing.Sleep(ctx, rotationPause) {
		next := changed()
		if now := r.Admitter.Log.View().Rotation(); now.Began != done.Began || now.Retired != done.Retired {
			if r.Sync(nil) != nil { // Check reports it
				timing.Sleep(ctx, DefaultReportEvery)
				continue
			}
			afterSync()
			done = now
		}
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
}

// Sync removes a retired CA from this node's files. A voter also stores the new CA, and issues its own certificate.
// offer is a CA that the log names or is about to name; nil: the last one.
func (r *Rotator) Sync(offer *trust.Authority) error {
	r.Admitter.files.Lock()
	defer r.Admitter.files.Unlock()
	r.offered = cmp.Or(offer, r.offered)
	now := r.Rotation()
	if now.Began == 0 {
		return nil
	}
	r.err = errors.Join(r.syncAuthority(now), r.dropRetired(now))
	return r.err
}

func (r *Rotator) syncAuthority(now fsm.Rotation) error {
	a := r.Admitter.Authority
	if a == nil {
		return nil
	}
	var next *trust.Authority
	if r.offered != nil && bytes.Equal(r.offered.Certificate(), now.New) {
		next, r.offered = r.offered, nil
	}
	r.unsaved = a.Rotate(oldestTrusted(now), next) || r.unsaved
	if r.unsaved {
		if err := a.Save(filepath.Join(r.StateDir, AuthorityFile)); err != nil {
			return err
		}
		r.unsaved = false
	}
	if !trust.Includes(a.Certificates(), now.New) || trust.Includes(r.Credentials.Authorities(), now.New) {
		return nil
	}
	id, host := r.Credentials.ID(), ""
	if n, ok := r.Admitter.Log.View().NodeByServer(id); ok {
		host, _, _ = net.SplitHostPort(n.PeerAddress) // a node without a port has no address
	}
	return issueOwn(r.StateDir, a, id, cmp.Or(host, "localhost"))
}

// dropRetired removes a retired CA from this node's credentials.
func (r *Rotator) dropRetired(now fsm.Rotation) error {
	bundle, err := r.Credentials.Since(oldestTrusted(now))
	if err != nil || bundle == nil {
		return err
	}
	return trust.Save(filepath.Join(r.StateDir, CredentialsFile), bundle)
}

// Share sends the new CA's key to the other voters, until ctx ends. It sends the key to their addresses in the log, so
// that nobody can get it by asking in a voter's name.
func (r *Rotator) Share(ctx context.Context) {
	for range timing.Ticks(ctx, r.Coordinator.Timers.reconcileEvery()) {
		now, a := r.Admitter.Log.View().Rotation(), r.Admitter.Authority
		if !bytes.Equal(a.Certificate(), now.New) {
			continue
		}
		members := r.Coordinator.members()
		r.note(now, func() {
			maps.DeleteFunc(r.shared, func(id string, _ bool) bool { return members[id].ID == "" }) // a worker deletes the key
		})
		var sending sync.WaitGroup
		for id := range members {
			if _, shared := r.progress(now, id); shared || id == r.Coordinator.Self {
				continue
			}
			sending.Go(func() {
				if err := r.send(ctx, id); err != nil { // the cluster's status names the voter
					r.Logger.Debug("a voter did not take the key of the new CA; it is tried again", "server", id, "error", err)
					return
				}
				r.note(now, func() { r.shared[id] = true })
			})
		}
		sending.Wait()
	}
}

func (r *Rotator) send(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, DefaultReportEvery)
	defer cancel()
	key, err := r.Admitter.Authority.Encode()
	if err == nil {
		_, err = r.Peers.service(id).ShareCA(ctx, connect.NewRequest(&varvev1.ShareCARequest{Authority: key}))
	}
	return err
}

// note calls fn with the maps of a rotation.
func (r *Rotator) note(now fsm.Rotation, fn func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.began != now.Began || r.renewed == nil {
		r.began, r.renewed, r.shared = now.Began, map[string]bool{}, map[string]bool{}
	}
	fn()
}

func (r *Rotator) progress(now fsm.Rotation, id string) (renewed, shared bool) {
	r.note(now, func() { renewed, shared = r.renewed[id], r.shared[id] })
	return renewed, shared
}

// Observe notes with which certificates a node reports to this leader. old says that a rotation is under way, and that
// the caller has shown only the old CA's certificate. That is an error if the node has already shown the new one.
func (r *Rotator) Observe(id string, shown []*x509.Certificate) (old bool, err error) {
	if !r.Admitter.Log.View().Rotation().InProgress() {
		return false, nil
	}
	now := r.Rotation()
	if !now.InProgress() {
		return false, nil
	}
	if trust.IssuedBy(shown, now.New) {
		r.note(now, func() { r.renewed[id] = true })
		return false, nil
	}
	if renewed, _ := r.progress(now, id); renewed || id == r.Credentials.ID() {
		return true, fmt.Errorf("server %s has a certificate of the new CA, so one of the old CA no longer counts for it; "+
			"if the node was restored from a copy, %s", id, joinAgain)
	}
	return true, nil
}

// Dependents returns the names of the nodes that may still need the old CA, as far as this leader knows. quorum says
// that the cluster would work without them.
func (r *Rotator) Dependents(now fsm.Rotation) (names []string, quorum bool) {
	members, self := r.Coordinator.members(), r.Coordinator.Self
	ready := map[string]bool{
		self: trust.Includes(r.Credentials.Authorities(), now.New) && trust.Includes(r.Admitter.Authority.Certificates(), now.New),
	}
	for n := range recorded.Members(r.Admitter.Log.View()) {
		if n.Left || n.ServerID == "" {
			continue
		}
		if renewed, shared := r.progress(now, n.ServerID); n.ServerID != self {
			_, votes := members[n.ServerID]
			ready[n.ServerID] = renewed && (shared || !votes)
		}
		if !ready[n.ServerID] {
			names = append(names, n.Name)
		}
	}
	ahead := 0
	for id, m := range members {
		if m.Voter && ready[id] {
			ahead++
		} else if m.Voter {
			ahead--
		}
	}
	return names, ready[self] && ahead > 0
}

// Check describes a rotation for the node's status. The text is empty if there is nothing to say.
func (r *Rotator) Check(context.Context) (string, error) {
	now := r.Rotation()
	if now.Began == 0 {
		return "", nil
	}
	r.Admitter.files.Lock()
	err := r.err
	r.Admitter.files.Unlock()
	switch lacks := !trust.Includes(r.Credentials.Authorities(), now.New); {
	case err != nil:
		return "", fmt.Errorf("the files of the CA cannot be written: %w", err)
	case !now.InProgress() && lacks:
		return "", fmt.Errorf("the CA of this node's certificate was retired at revision %d; %s", now.Retired, joinAgain)
	case !now.InProgress():
		return "", r.Admitter.CanIssue()
	}
	text := fmt.Sprintf(
		"a rotation is under way since revision %d, and both CAs are trusted; `varve cluster status` shows who needs the old one", now.Began,
	)
	if err := r.Admitter.CanIssue(); err != nil {
		text += "; " + err.Error()
	}
	return text, nil
}

// errNoKey says that a voter must not issue anything, since that would be of the old CA.
var errNoKey = errors.New(
	"this voter does not have the key of the new CA yet; try again, or, if no voter that runs has it, run `varve cluster rotate-ca --force`",
)

// CanIssue returns an error if this node votes, and lacks the key of the cluster's newest CA.
func (g *Admitter) CanIssue() error {
	if g.Authority != nil && lacksNewCA(g.Log.View(), g.Authority.Certificates()) {
		return errNoKey
	}
	return nil
}
