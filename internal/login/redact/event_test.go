package redact

import (
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/tenant"
)

func TestATeamGetsTheChangedFieldsOnlyOfItsOwnObjects(t *testing.T) {
	const details = " (label env from a to b)"
	for _, c := range []struct{ stream, diff, act, want string }{
		{"namespace/shop", "--- namespace/shop\n", "changed namespace shop" + details, "changed namespace shop" + details},
		{"namespace/shop", "--- namespace/bank\n", "changed namespace shop" + details, "changed namespace shop"},
		{"namespace/bank", "--- namespace/bank\n", "changed namespace bank" + details, "changed namespace bank"},
		{"node/one", "", "changed node one" + details, "changed node one"},
	} {
		e := &varvev1.AuditEvent{Kept: true, Kind: "namespace-set", Stream: c.stream, Diff: c.diff, Act: c.act}
		if got := present(tenant.Of("shop")).event(e, true).Act; got != c.want {
			t.Errorf("%s with the diff %q: %q, want %q", c.stream, c.diff, got, c.want)
		}
	}
}
