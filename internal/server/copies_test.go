package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/events/logapi"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestOnlyRestorersGetTheKeys(t *testing.T) {
	k := newRotationKit(t)
	bundles := map[string][]byte{"node": k.bundle(t, "w1", "192.0.2.2")}
	for name, role := range map[string]eventpb.Role{
		"reader": eventpb.Role_ROLE_READER, "admin": eventpb.Role_ROLE_ADMIN, "restorer": eventpb.Role_ROLE_RESTORER,
	} {
		_, bundles[name] = k.person(t, name, role)
	}
	for name, bundle := range bundles {
		got, err := k.as(t, bundle).Log.BackupKeys(t.Context(), connect.NewRequest(&varvev1.BackupKeysRequest{}))
		if name == "restorer" {
			if err != nil || len(got.Msg.Files) != 2 {
				t.Errorf("%s: %v, %v", name, got, err)
			}
		} else if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A copy without keys asks for the id of its node. That must give no machine more than a replacement of the node would.
func TestWhoMayContinueANode(t *testing.T) {
	k := newRotationKit(t)
	gate, admin := k.server.Members.Admitter, &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "test"}
	gate.AwaitSilence = func(_ context.Context, id string) (bool, error) { return id != "id-runs", nil }
	token := func(worker bool) string {
		made, _, err := gate.CreateToken(t.Context(), admin, time.Hour, worker)
		if err != nil {
			t.Fatal(err)
		}
		return made.Line()
	}
	old := token(false)
	for i, name := range []string{"voter", "runs", "removed"} {
		_, err := log.AppendOne(t.Context(), k.log, &eventpb.Event{
			Actor:  &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "test"},
			Origin: &eventpb.Origin{Cluster: testCluster, Node: name, ServerId: "id-" + name}, JournalSeq: 1,
			Payload: &eventpb.Event_NodeJoined{
				NodeJoined: &eventpb.NodeJoined{Name: name, ServerId: "id-" + name, Addresses: [][]byte{{192, 0, 2, byte(3 + i)}}, FromPools: true},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := log.AppendOne(t.Context(), k.log, &eventpb.Event{
		Actor: admin, Origin: &eventpb.Origin{Cluster: testCluster, Node: testNode},
		Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: "removed"}},
	}); err != nil {
		t.Fatal(err)
	}
	worker := token(true)
	for name, tc := range map[string]struct {
		token, node, id string
		ahead           time.Duration
		refusal         string
	}{
		"voter":                   {token(false), "voter", "id-voter", 0, ""},
		"worker":                  {worker, "w1", "w1", 0, ""},
		"no token":                {"", "voter", "id-voter", 0, "token is not known"},
		"worker's token":          {worker, "voter", "id-voter", 0, "only for workers"},
		"worker's name":           {worker, "w1", "id-voter", 0, "does not have the node"},
		"token older than a node": {old, "voter", "id-voter", 0, "token is older"},
		"node that runs":          {token(false), "runs", "id-runs", 0, "still runs"},
		"removed node":            {token(false), "removed", "id-removed", 0, "does not have the node"},
		"wrong clock":             {token(false), "voter", "id-voter", 48 * time.Hour, "clock"},
	} {
		key, err := trust.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		got, err := k.server.wired().api.Use[*nodes.Joiner]().Join(t.Context(), connect.NewRequest(&varvev1.JoinRequest{
			Token: tc.token, Node: tc.node, ServerId: tc.id, PublicKey: key.Public(),
			PeerAddress: "127.0.0.1:1", TimeUnixNs: time.Now().Add(tc.ahead).UnixNano(),
		}))
		asWanted := err == nil && got.Msg.Kept
		if tc.refusal != "" {
			asWanted = err != nil && strings.Contains(err.Error(), tc.refusal)
		}
		if !asWanted {
			t.Errorf("%s: the error is %v, want %q", name, err, tc.refusal)
		}
	}
}

// A subscriber without after_chain retries. It must not succeed when new events have got the revisions that it has read.
func TestALostPositionStaysLost(t *testing.T) {
	var behind error
	k := newKit(t, func(c *Config) {
		c.Members = &Membership{
			Await: func(context.Context, log.Revision) error { return context.DeadlineExceeded }, Current: func() error { return behind },
			Report: func(map[string]error) member.Report { return member.Report{} },
		}
	})
	if _, err := (epoch.Recovery{Reason: "test"}).Record(t.Context(), k.log, 1, testNode, ""); err != nil {
		t.Fatal(err)
	}
	head := k.log.View().Revision()
	resume := func(after log.Revision, want connect.Code) {
		t.Helper()
		err := k.server.wired().api.Use[*logapi.Service]().CheckResume(t.Context(), after, nil)
		if (err == nil) != (want == 0) || (err != nil && connect.CodeOf(err) != want) {
			t.Errorf("after %d: the error is %v, want code %d", after, err, want)
		}
	}
	resume(head+1, connect.CodeFailedPrecondition)
	behind = errors.New("no leader") // other nodes may have the revision
	resume(head+2, connect.CodeUnavailable)
	behind = nil
	k.endpoint(t, "a", "a", "10.1.0.2", 2)
	k.endpoint(t, "b", "b", "10.1.0.3", 3)
	resume(head+1, connect.CodeFailedPrecondition)
	resume(head+2, 0)
	resume(head, 0)
}

func TestAReaderLearnsOfEveryEpochThatItMayHaveMissed(t *testing.T) {
	k := newKit(t)
	var begins []log.Revision
	for number := range uint64(2) {
		begins = append(begins, k.log.View().Revision()+1)
		if _, err := (epoch.Recovery{Reason: "test", By: "operator", Known: 99}).Record(t.Context(), k.log, number+1, testNode, ""); err != nil {
			t.Fatal(err)
		}
		k.applyPolicy(t, fmt.Sprint("p", number), "web")
	}
	err := k.server.wired().api.Use[*logapi.Service]().CheckResume(t.Context(), k.log.View().Revision(), make([]byte, len(log.Hash{})))
	for _, want := range []string{
		fmt.Sprintf("epoch 2 at revision %d, epoch 1 at revision %d", begins[1], begins[0]),
		fmt.Sprintf("in doubt from revision %d", begins[0]), fmt.Sprintf("a backup that ended at revision %d,", begins[0]-1),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
}

func TestMarksDoNotWaitForARevisionOfAnotherLog(t *testing.T) {
	stream, err := newKit(t).Log.Subscribe(t.Context(), connect.NewRequest(&varvev1.SubscribeRequest{After: 50, Marks: true}))
	if err == nil && !stream.Receive() {
		err = stream.Err()
	}
	if connect.CodeOf(err) != connect.CodeFailedPrecondition {
		t.Errorf("the error is %v", err)
	}
}
