package audit

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/genhistory"
)

func TestEveryKindOfEventHasAText(t *testing.T) {
	h, err := genhistory.EveryKind(1, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range h.Records {
		e, _, err := eventOf(&r)
		_, name, _ := strings.Cut(e.Stream, "/")
		if err != nil || e.Text == "" || e.Text == e.Kind.String()+" "+name {
			t.Errorf("%s: the text is %q; add a case to describe: %v", e.Kind, e.Text, err)
		}
	}
}
