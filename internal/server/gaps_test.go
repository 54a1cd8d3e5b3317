package server

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// doubtsAbout returns the sentences of the doubts that each question about web and db has.
func (k *kit) doubtsAbout(t *testing.T, at string) map[string]string {
	t.Helper()
	ctx := t.Context()
	why, errWhy := k.Audit.Why(ctx, connect.NewRequest(&varvev1.WhyRequest{From: "web", To: "db", Port: "80", At: at}))
	bisect, errBisect := k.Audit.Bisect(ctx, connect.NewRequest(&varvev1.BisectRequest{From: "web", To: "db", Port: "80", At: at}))
	v, errVerdict := k.Policies.Verdict(ctx, connect.NewRequest(&varvev1.VerdictRequest{From: "web", To: "db", Port: "80/tcp", At: at}))
	if err := errors.Join(errWhy, errBisect, errVerdict); err != nil {
		t.Fatal(err)
	}
	if undecided := len(why.Msg.Doubts) > 0; (why.Msg.Outcome == "undecided") != undecided || bisect.Msg.Outcome != why.Msg.Outcome {
		t.Errorf("why says %s and bisect %s, with the doubts %v", why.Msg.Outcome, bisect.Msg.Outcome, why.Msg.Doubts)
	}
	return map[string]string{
		"why": gapText(why.Msg.Doubts), "bisect": gapText(bisect.Msg.Doubts), "verdict": gapText(v.Msg.Doubts),
	}
}

func wantDoubt(t *testing.T, all map[string]string, want string) {
	t.Helper()
	for command, got := range all {
		if got != want {
			t.Errorf("%s has the doubts %q, want %q", command, got, want)
		}
	}
}

func TestAllQuestionsHaveTheSameDoubt(t *testing.T) {
	t.Parallel()
	k := openKit(t, openEntry("10.1.0.2", "10.1.0.3:80", 256))
	wantDoubt(t, k.doubtsAbout(t, ""), "")
	states := k.server.wired().api.States
	states.NotEnforced = func(*verdict.Answer, int64) string { return "It kept older tables." }
	wantDoubt(t, k.doubtsAbout(t, ""), "It kept older tables.")

	states.NotEnforced, states.Current = nil, func() error { return errors.New("no leader") }
	wantDoubt(t, k.doubtsAbout(t, "4"), "") // the past is certain
	all := k.doubtsAbout(t, "")
	files := []*varvev1.ManifestFile{{Name: "db", Text: ingressOfDB("fromEntities: [all]")}}
	replay, errReplay := k.Audit.Replay(t.Context(), connect.NewRequest(&varvev1.AuditReplayRequest{Manifest: files[0].Text}))
	suggest, errSuggest := k.WhatIf.Suggest(t.Context(), connect.NewRequest(new(varvev1.SuggestRequest)))
	unused, errUnused := k.Rules.Unused(t.Context(), connect.NewRequest(new(varvev1.UnusedRulesRequest)))
	plan, errPlan := k.Objects.Plan(t.Context(), connect.NewRequest(&varvev1.ApplyObjectsRequest{Files: files}))
	if err := errors.Join(errReplay, errSuggest, errUnused, errPlan); err != nil {
		t.Fatal(err)
	}
	all["replay"], all["suggest"] = gapText(replay.Msg.Doubts), gapText(suggest.Msg.Doubts)
	all["unused"], all["diff"] = gapText(unused.Msg.Doubts), gapText(plan.Msg.Doubts)
	wantDoubt(t, all, "The node "+testNode+" may lack changes of the cluster: no leader. Ask another node.")
}

func TestAnUnservedObjectTouchesOnlyItsConnections(t *testing.T) {
	t.Parallel()
	k := openKit(t)
	for objects, want := range map[string]string{
		`{"pod/default/cache": "the pod cache", "shop": "a policy"}`: "",
		`{"pod/default/db": "the pod db"}`:                           "varve cannot judge the pod db, which may apply.",
	} {
		note := &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: recorded.NoteUnjudged, Json: objects}}}
		if _, err := k.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{note}})); err != nil {
			t.Fatal(err)
		}
		wantDoubt(t, k.doubtsAbout(t, ""), want)
	}
}

func TestASuggestionFromNothingIsInDoubt(t *testing.T) {
	t.Parallel()
	r, err := openKit(t).WhatIf.Suggest(t.Context(), connect.NewRequest(new(varvev1.SuggestRequest)))
	if err != nil || !finding.Has(finding.Decode(r.Msg.Doubts...), finding.NothingRecorded) {
		t.Errorf("got %v, %v", r, err)
	}
}

func gapText(doubts []*findingpb.Finding) string { return finding.Text(finding.Decode(doubts...)...) }

func TestASilentNodeMayHaveMoreThanItHasReported(t *testing.T) {
	t.Parallel()
	k := openKit(t)
	apply := func(rule string) log.Revision {
		r, err := k.Policies.Apply(t.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: ingressOfDB(rule)}))
		if err != nil {
			t.Fatal(err)
		}
		return log.Revision(r.Msg.Policies[0].Revision)
	}
	closed := apply("fromEntities: [world]")
	apply("fromEntities: [all]")
	closedAgain := apply("fromEntities: [host]")
	apply("fromEntities: [world]")
	gone := httptest.NewServer(http.NotFoundHandler())
	gone.Close()
	states := k.server.wired().api.States
	states.OtherNodes = func() []fanout.Node {
		return []fanout.Node{{Name: testNode, HTTP: gone.Client(), URL: gone.URL}}
	}
	for reported, undecided := range map[log.Revision]bool{closed: true, closedAgain: false} {
		states.Reported = func(context.Context) map[string]log.Revision { return map[string]log.Revision{testNode: reported} }
		if gap := k.doubtsAbout(t, "")["verdict"]; (gap != "") != undecided {
			t.Errorf("after the report of revision %d, the gap is %q", reported, gap)
		}
	}
}
