package manifest

import (
	"testing"

	"github.com/varve-net/varve/internal/testkit/testpage"
)

const repository = "../../../../"

func TestReferenceOfValues(t *testing.T) {
	t.Parallel()
	table := testpage.Header("value", "default", "meaning")
	for _, v := range chartValues() {
		if v.section != "" {
			table += "| **" + v.section + "** | | |\n"
		}
		if v.Default != "" {
			table += testpage.Row("`"+v.Path+"`", "`"+v.Default+"`", v.Comment)
		} else if v.Comment != "" {
			table += testpage.Row("`"+v.Path+"`", "", v.Comment)
		}
	}
	testpage.Check(t, repository+"docs/reference/helm-values.md", table)
}
