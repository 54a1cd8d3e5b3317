package fsm_test

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

var (
	bannedGroup = policy.Ref{Kind: policy.KindCiliumCIDRGroup, Name: "banned"}
	groupDenier = policy.Ref{Kind: policy.KindCiliumNetworkPolicy, Namespace: "default", Name: "db"}
)

// stateWithGroups has a policy with some rules, and groups with the same labels and CIDRs.
func stateWithGroups(t *testing.T, corrected bool, rules string, groups ...string) *fsm.State {
	t.Helper()
	state := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: state}
	if corrected {
		enabled := &eventpb.CorrectionsEnabled{Corrections: &eventpb.Corrections{DeniedGroups: true}}
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
	}
	for _, name := range groups {
		w.Admin(testevent.Policies(t, "{apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: "+name+
			", labels: {trust: none}}, spec: {externalCIDRs: [192.0.2.0/24]}}")[0])
	}
	w.Admin(testevent.Policies(t,
		"{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db}, spec: {endpointSelector: {}, "+rules+"}}")[0])
	return state
}

func tryEvent(t *testing.T, state *fsm.State, role eventpb.Role, e *eventpb.Event) log.Result {
	t.Helper()
	_, result := testevent.Writer{T: t, Cluster: "default", State: state}.Try(role, "one", e)
	return result
}

func TestAGroupThatADenyRuleNeedsIsNotDeleted(t *testing.T) {
	t.Parallel()
	const byName = "ingressDeny: [{fromCIDRSet: [{cidrGroupRef: banned}]}]"
	const byLabel = "egressDeny: [{toCIDRSet: [{cidrGroupSelector: {matchLabels: {trust: none}}}]}]"
	for _, c := range []struct {
		rules, groups      string
		corrected, refused bool
	}{
		{byName, "banned", true, true},
		{byName, "banned twin", true, true},
		{byName, "banned", false, false},
		{byLabel, "banned", true, true},
		{byLabel, "banned twin", true, false},
		{"ingress: [{fromCIDRSet: [{cidrGroupRef: banned}]}]", "banned", true, false},
	} {
		state := stateWithGroups(t, c.corrected, c.rules, strings.Fields(c.groups)...)
		deletion := &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: bannedGroup.PB()}}
		result := tryEvent(t, state, eventpb.Role_ROLE_ADMIN, &eventpb.Event{Payload: deletion})
		_, stays := state.View().Policy(bannedGroup)
		if stays != c.refused || strings.Contains(result.Reason, groupDenier.String()) != c.refused {
			t.Errorf("%+v: the group stays: %t; %+v", c, stays, result)
		}
	}
}

func TestARestoreDeletesAGroupOnlyWithItsDenyRules(t *testing.T) {
	t.Parallel()
	for _, refs := range [][]policy.Ref{{bannedGroup}, {bannedGroup, groupDenier}} {
		state := stateWithGroups(t, true, "ingressDeny: [{fromCIDRSet: [{cidrGroupRef: banned}]}]", "banned")
		source := &eventpb.SnapshotSource{Chain: make([]byte, 32), Digest: make([]byte, 32)}
		restore := &eventpb.ObjectsRestored{Restore: "a", Source: source}
		for _, ref := range refs {
			replaces := fsm.ObjectDigest(state.View().Object("policy", ref.Stream()))
			restore.Objects = append(restore.Objects, &eventpb.Object{Kind: "policy", Stream: ref.Stream(), Replaces: replaces})
		}
		result := tryEvent(t, state, eventpb.Role_ROLE_RESTORER, fsm.ObjectEvents(restore, 1<<20)[0])
		_, stays := state.View().Policy(bannedGroup)
		if stays != (len(refs) == 1) || strings.Contains(result.Reason, "deny rules") != stays {
			t.Errorf("deleting %v: the group stays: %t; %+v", refs, stays, result)
		}
	}
}
