package restoreplan_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// policyWith returns a policy with a rule for each word, such as "web:80,81". For "-" it returns nil.
func policyWith(t *testing.T, words string) *eventpb.Object {
	t.Helper()
	if words == "-" {
		return nil
	}
	var rules []string
	for word := range strings.FieldsSeq(words) {
		app, ports, _ := strings.Cut(word, ":")
		ports = strings.ReplaceAll(ports, ",", "}, {port: ")
		rules = append(rules, fmt.Sprintf("{from: [{podSelector: {matchLabels: {app: %s}}}], ports: [{port: %s}]}", app, ports))
	}
	manifest := "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, spec: {podSelector: {}"
	if len(rules) > 0 {
		manifest += ", ingress: [" + strings.Join(rules, ", ") + "]"
	}
	policies, _, err := policy.Parse("test", []byte(manifest+"}}"), policy.Options{Cluster: "east"})
	if err != nil {
		t.Fatal(err)
	}
	return &eventpb.Object{Kind: "policy", Value: &eventpb.Object_Policy{Policy: policies[0].Set}}
}

func TestKeepingLaterInPolicies(t *testing.T) {
	for name, c := range map[string]struct{ before, after, now, want, refusal string }{
		"no later change":        {before: "a:1", after: "a:2", now: "a:2", want: "a:1"},
		"undone already":         {before: "a:1", after: "a:2", now: "b:1", want: "b:1"},
		"another field":          {before: "a:1", after: "a:2", now: "b:2", want: "b:1"},
		"later rules":            {before: "a:1", after: "a:2", now: "b:2 a:2 c:2", want: "b:2 a:1 c:2"},
		"later moved":            {before: "a:1 b:2", after: "a:2 b:2", now: "b:2 a:2", want: "b:2 a:1"},
		"later shifted":          {before: "z:9 a:1", after: "z:9 a:2", now: "a:2 b:2", want: "a:1 b:2"},
		"an added rule":          {before: "a:1", after: "a:1 b:2", now: "a:3 c:3 b:2", want: "a:3 c:3"},
		"a removed rule's place": {before: "a:1 b:2 c:3", after: "a:1 c:3", now: "a:1 c:3 d:4", want: "a:1 b:2 c:3 d:4"},
		"the first rule":         {before: "", after: "a:1", now: "a:1 b:2", want: "b:2"},
		"the last rule":          {before: "a:1", after: "", now: "b:2", want: "a:1 b:2"},
		"the same field":         {before: "a:1", after: "a:2", now: "a:3", refusal: "changed spec.ingress[0].ports[0].port"},
		"an added rule, edited":  {before: "a:1", after: "a:1 b:2", now: "a:1 b:2,3", refusal: "changed spec.ingress[1]"},
		"edited or removed":      {before: "a:1", after: "a:1 b:2", now: "a:1 b:3 c:3", refusal: "changed spec.ingress"},
		"an edited rule is gone": {before: "a:1 b:2", after: "a:2 b:2", now: "b:2", refusal: "changed spec.ingress"},
		"moved rules":            {before: "a:1 b:2", after: "b:2 a:1", now: "b:2 a:1 c:3", refusal: "changed spec.ingress"},
		"all ports would open":   {before: "a:1", after: "a:1,2", now: "a:2", refusal: "changed spec.ingress[0].ports"},
		"created":                {before: "-", after: "a:1", now: "a:2", refusal: "delete it with the later changes"},
		"created again":          {before: "a:1", after: "-", now: "a:2", refusal: "created it again"},
		"deleted later":          {before: "a:1", after: "a:2", now: "-", refusal: "deleted it"},
	} {
		t.Run(name, func(t *testing.T) {
			now := policyWith(t, c.now)
			got, err := restoreplan.Change{From: policyWith(t, c.after), To: policyWith(t, c.before)}.KeepingLater(now, "east")
			switch {
			case !proto.Equal(now, policyWith(t, c.now)):
				t.Errorf("the argument has become %v", now)
			case c.refusal != "":
				if err == nil || !strings.HasSuffix(err.Error(), c.refusal) {
					t.Errorf("got %s, %v; want the refusal %q", got.GetPolicy().GetManifest(), err, c.refusal)
				}
			case err != nil || !proto.Equal(got, policyWith(t, c.want)):
				t.Errorf("got %s, %v; want %s", got.GetPolicy().GetManifest(), err, c.want)
			}
		})
	}
}

func TestKeepingLaterNeedsAManifest(t *testing.T) {
	now := policyWith(t, "b:2")
	now.GetPolicy().Manifest = ""
	_, err := restoreplan.Change{From: policyWith(t, "a:2"), To: policyWith(t, "a:1")}.KeepingLater(now, "east")
	if err == nil || !strings.Contains(err.Error(), "no manifest") {
		t.Errorf("got %v, want a refusal", err)
	}
}

// The log rejects a list of backends that is not sorted.
func TestKeepingLaterSortsBackends(t *testing.T) {
	list := func(hosts ...byte) *eventpb.Object {
		backends := new(eventpb.BackendsChanged)
		for _, host := range hosts {
			backends.Changed = append(backends.Changed, &eventpb.Backend{Address: []byte{10, 0, 0, host}})
		}
		return &eventpb.Object{Value: &eventpb.Object_Backends{Backends: backends}}
	}
	got, err := restoreplan.Change{From: list(1), To: list(1, 3)}.KeepingLater(list(1, 2), "east")
	if err != nil || !proto.Equal(got, list(1, 2, 3)) {
		t.Errorf("got %v, %v; want three sorted backends", got, err)
	}
}
