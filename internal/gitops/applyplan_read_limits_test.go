package gitops

import (
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/input"
)

func TestManySkippedDocumentsGiveFewWarnings(t *testing.T) {
	t.Parallel()
	folder, err := ReadApplyInput([]*varvev1.ManifestFile{{Name: "f", Text: strings.Repeat("---\na: b\n", 1000)}}, ApplyDefaults{})
	if err != nil {
		t.Fatal(err)
	}
	last := folder.Warnings[len(folder.Warnings)-1]
	if len(folder.Warnings) != input.MaxProblems+1 || !strings.Contains(last.Problem, "more warnings") {
		t.Errorf("%d warnings; the last is %v", len(folder.Warnings), last)
	}
}
