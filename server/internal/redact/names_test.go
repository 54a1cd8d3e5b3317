package redact

import (
	"slices"
	"testing"

	"github.com/varve-net/varve/internal/feature/tenant"
)

func TestCleanStart(t *testing.T) {
	t.Parallel()
	s := present(tenant.Of("a", "ccnp"))
	for text, want := range map[string]string{
		"a/web may use 80/tcp, 10.0.0.0/8 and fd00::a/64 by cnp/a/x ingress[0].": "",
		"It opens GET /orders/1 for app.kubernetes.io/name=web.":                 "",
		"Fine. The policy of b/db-0 has a secret. More.":                         "Fine. Hidden.",
		"Ask service:b/db.":             "Hidden.",
		"It is isolated by cnp/b/a.":    "Hidden.",
		"It is isolated by ccnp/x.":     "Hidden.", // not the pod x of the namespace ccnp
		"The same pod in west/a/web.":   "Hidden.",
		"A pod (123/db) of digits.":     "Hidden.",
		"Both a/web,b/db are in a list": "Hidden.",
	} {
		if want == "" {
			want = text
		}
		if got := s.cleanStart(text, "Hidden."); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestForeignRulesShowOnlyWhatDenies(t *testing.T) {
	t.Parallel()
	s := present(&tenant.Limit{All: true})
	all := []string{"cnp/a/x ingress[0]", `clnp/fence ingress[0] (Admin Deny "secret")`, "clnp/fence ingress[1]", "allow-localhost", "new/kind/of rule"}
	if got, want := s.rules(all, true), []string{all[0], "clnp/fence", all[3]}; !slices.Equal(got, want) {
		t.Errorf("denied: got %q, want %q", got, want)
	}
	if got, want := s.rules(all, false), []string{all[0], all[3]}; !slices.Equal(got, want) {
		t.Errorf("allowed: got %q, want %q", got, want)
	}
}
