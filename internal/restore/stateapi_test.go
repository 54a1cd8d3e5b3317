package restore

import (
	"encoding/hex"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// eachChange calls check for each change of a row in a history with every kind of event.
func eachChange(t *testing.T, check func(fsm.Difference, *varvev1.AuditStateChange, *eventpb.Event)) {
	t.Helper()
	h, err := genhistory.EveryKind(3, 0)
	if err != nil {
		t.Fatal(err)
	}
	for i, r := range h.Records {
		e, err := log.Unmarshal(r.Event)
		if err != nil {
			t.Fatal(err)
		}
		for d := range fsm.Diff(h.Views[i], h.Views[i+1], fsm.Tables()) {
			check(d, ChangeMessage(d, h.Views[i], h.Views[i+1]), e)
		}
	}
}

// forgetting returns the state after notes to more streams than a short history has.
func forgetting(t *testing.T, streams int) fsm.View {
	t.Helper()
	state := fsm.New("test")
	w := testevent.Writer{T: t, Cluster: "test", State: state}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
		CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()},
	}})
	for i := range streams {
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: strconv.Itoa(i), Json: "1"}}})
	}
	return state.View()
}

func TestEveryChangeSaysWhatHasChanged(t *testing.T) {
	seen := map[string]bool{}
	check := func(d fsm.Difference, c *varvev1.AuditStateChange, _ *eventpb.Event) {
		seen[c.Kind] = true
		hasTexts := (c.Was == "") == (d.Was == nil) && (c.Is == "") == (d.Is == nil)
		if c.Name == "" || !hasTexts || ManifestOf(d.Row()) == "" {
			t.Errorf("a row lacks its name, text or YAML: %v", c)
		}
		if want := (d.Was != nil && d.Is != nil) || d.Table.Owner == fsm.OwnerApplied; want != strings.Contains(c.Diff, "\n@@ ") {
			t.Errorf("wants a diff: %t: %v", want, c)
		}
	}
	eachChange(t, check)
	was, is := forgetting(t, 32768), forgetting(t, 49152)
	for d := range fsm.Diff(was, is, slices.DeleteFunc(fsm.Tables(), func(t *fsm.Table) bool { return t.Kind != "forgotten-streams" })) {
		check(d, ChangeMessage(d, was, is), nil)
	}
	for _, kind := range StateKinds() {
		if !seen[kind] {
			t.Errorf("no %s has changed", kind)
		}
	}
}

func TestHashesOfSecretsAreNotShown(t *testing.T) {
	eachChange(t, func(d fsm.Difference, c *varvev1.AuditStateChange, e *eventpb.Event) {
		secret := e.GetCredentialIssued().GetSecretHash()
		for _, k := range e.GetNodeEncrypted().GetKeys() {
			secret = k.Check
		}
		shown := c.Is + c.Diff + ManifestOf(d.Row())
		showsField := strings.Contains(shown, "secretHash") || strings.Contains(shown, " check:")
		showsValue := secret != nil && c.Kind != "node" && strings.Contains(shown, hex.EncodeToString(secret))
		if showsField || showsValue {
			t.Errorf("%s %s shows a hash of a secret:\n%s", c.Kind, c.Name, shown)
		}
	})
}

func TestManifestsCanBeApplied(t *testing.T) {
	eachChange(t, func(d fsm.Difference, _ *varvev1.AuditStateChange, _ *eventpb.Event) {
		text := []byte(ManifestOf(d.Row()))
		switch m := d.Row().Message().(type) {
		case *eventpb.SnapshotPolicy:
			read, _, err := policy.Parse("row", text, policy.Options{Cluster: genhistory.Cluster})
			if err != nil || !proto.Equal(read[0].Set, m.Set) {
				t.Errorf("not the same policy: %v\n%s", err, text)
			}
		case *eventpb.SnapshotService:
			if read, err := servicespec.Parse("row", text); err != nil || !proto.Equal(read.Services[0].HealthCheck, m.Set.HealthCheck) {
				t.Errorf("not the same service: %v\n%s", err, text)
			}
		case *eventpb.SnapshotEdge:
			if read, err := servicespec.Parse("row", text); err != nil || !proto.Equal(read.Edge[0], m.Set) {
				t.Errorf("not the same object: %v\n%s", err, text)
			}
		}
	})
}

func TestTheManualHasEveryKind(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/past.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range StateKinds() {
		if !strings.Contains(string(page), "`"+kind+"`") {
			t.Errorf("docs/reference/past.md lacks the kind %s", kind)
		}
	}
}
