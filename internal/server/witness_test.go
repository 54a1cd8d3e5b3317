package server

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/log/witness"
	"github.com/varve-net/varve/test/forge"
)

var testKey = ed25519.NewKeyFromSeed(bytes.Repeat([]byte{1}, ed25519.SeedSize))

// signer returns a function that signs with a key, in the name of the test's node.
type signer struct {
	log *raftlog.Log
	key ed25519.PrivateKey
}

func (s signer) Head(context.Context) (*witness.Head, error) {
	return s.Sign(past.HeadOf(s.log.View()))
}

func (s signer) Sign(h witness.Head) (*witness.Head, error) {
	h.Cluster, h.Node, h.SignedNS = testCluster, testNode, s.log.View().TimeNS()
	return h.Sign(s.key)
}

func TestHeadIsAWitness(t *testing.T) {
	k := newKit(t)
	k.applyPolicy(t, "p", "web")
	kept, err := k.Log.Head(t.Context(), connect.NewRequest(&varvev1.HeadRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	other := newKit(t)
	other.applyPolicy(t, "p", "db")
	other.applyPolicy(t, "q", "db")
	elsewhere, err := other.Log.Head(t.Context(), connect.NewRequest(&varvev1.HeadRequest{}))
	if err != nil {
		t.Fatal(err)
	}
	k.applyPolicy(t, "later", "web")
	k.applyPolicy(t, "last", "web")
	resp, err := k.Log.Verify(t.Context(), connect.NewRequest(&varvev1.VerifyRequest{Witnesses: []string{kept.Msg.Line, elsewhere.Msg.Line}}))
	if err != nil {
		t.Fatal(err)
	}
	got := resp.Msg.Testimonies
	if len(got) != 2 || got[0].Verdict != varvev1.Testimony_SAME || !got[0].KeyKnown ||
		got[1].Verdict != varvev1.Testimony_DIFFERS || !strings.Contains(got[1].Message, "was changed, added or removed") {
		t.Errorf("testimonies %v", got)
	}
	_, err = k.Log.Verify(t.Context(), connect.NewRequest(&varvev1.VerifyRequest{Witnesses: []string{kept.Msg.Line[:100]}}))
	codeIs(t, err, connect.CodeInvalidArgument)
}

// The policy in force must be the one that `policy get` shows.
func TestAppendOfAPolicyThatIsNotItsManifest(t *testing.T) {
	k := newKit(t)
	k.applyPolicy(t, "narrow", "web")
	var set *eventpb.PolicySet
	for p := range k.log.View().Policies() {
		set = p.Set
	}
	append := func(set *eventpb.PolicySet) error {
		_, err := k.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{Payload: &eventpb.Event_PolicySet{PolicySet: set}}}}))
		return err
	}
	if err := append(set); err != nil {
		t.Errorf("with the rules of its manifest: %v", err)
	}
	wide := proto.CloneOf(set)
	wide.Specs[0].Ingress[0].AnyPeer = !wide.Specs[0].Ingress[0].AnyPeer
	err := append(wide)
	codeIs(t, err, connect.CodeInvalidArgument)
	if !strings.Contains(err.Error(), "differ from the rules in the manifest") {
		t.Error(err)
	}
}

// Somebody changed the policies in a file so that they allow more, and corrected all checksums and digests.
// The file must be refused if the log has the original state, and also if it does not and no node has signed
// the file.
func TestForgedSnapshotIsRefused(t *testing.T) {
	k := newKit(t)
	k.applyPolicy(t, "p", "web")
	path := filepath.Join(t.TempDir(), "file")
	save := func() []byte {
		file := k.save(t, "")
		if err := os.WriteFile(path, file, 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	genuine := save()
	widen := func(r *eventpb.SnapshotRecord) {
		if p := r.GetPolicy(); p != nil {
			p.Set.Specs[0].DefaultDenyIngress = false
		}
	}
	forger := signer{k.log, ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	forged, err := forge.Snapshot(t.Context(), path, widen, func(sum log.Hash) ([]byte, error) {
		v := k.log.View()
		h, err := forger.Sign(witness.Head{Revision: v.Revision(), Chain: v.Chain(), File: sum})
		if err != nil {
			return nil, err
		}
		return h.Encode(), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	k.applyPolicy(t, "p", "db")
	refused := func(what string, file []byte, want string) {
		t.Helper()
		if _, err := k.restore(t, file, false); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "nothing was changed") {
			t.Errorf("%s: %v, want %q", what, err, want)
		}
	}
	refused("forged", forged, "it was forged")
	resp, err := k.restore(t, genuine, true)
	if err != nil || resp.Vouched != "the log" {
		t.Errorf("genuine: %v, %v", resp, err)
	}

	// The log deletes its state of that time.
	k.forget(t)
	refused("forged, and the log does not know", forged, "does not have the key")
	if resp, err = k.restore(t, genuine, true); err != nil || resp.Vouched != "the signature of node "+testNode {
		t.Errorf("genuine, and the log does not know: %v, %v", resp, err)
	}
	// A node that never votes may not change policies, so its signature must not count for them either. The
	// signature of a removed node must not count at all.
	k.elsewhere(t, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: "n2", Worker: true, Key: forger.key.Public().(ed25519.PublicKey)}}})
	byWorker, err := forge.Snapshot(t.Context(), path, widen, func(sum log.Hash) ([]byte, error) {
		h, err := past.ReadSource(t.Context(), path)
		if err != nil {
			return nil, err
		}
		v := h.State.View()
		signed, err := witness.Head{Cluster: testCluster, Node: "n2", Revision: v.Revision(), Chain: v.Chain(), File: sum}.Sign(forger.key)
		if err != nil {
			return nil, err
		}
		return signed.Encode(), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	refused("forged and signed by a worker", byWorker, "is not trusted for this, since it never votes")
	k.elsewhere(t, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "n2"}}})
	refused("forged and signed by a node that was removed", byWorker, "was removed from the cluster")
	unsigned, err := forge.Snapshot(t.Context(), path, func(*eventpb.SnapshotRecord) {}, nil)
	if err != nil {
		t.Fatal(err)
	}
	refused("unsigned", unsigned, "no node signed the file")
}

// forget deletes the old history.
func (k *kit) forget(t *testing.T) {
	t.Helper()
	was, _ := k.log.Head()
	h := k.log.History()
	for i := 0; h.First() <= was+1; i++ {
		if i == 100 {
			t.Fatalf("the history begins at revision %d", h.First())
		}
		k.applyPolicy(t, "filler", fmt.Sprintf("x%d", i))
		view := k.log.View()
		if err := errors.Join(h.WriteCheckpoint(view.Revision(), view.WriteSnapshot), h.DropBefore(view.Revision())); err != nil {
			t.Fatal(err)
		}
	}
}
