package audit

import (
	"testing"
)

func TestAnEventSaysTheKindOfItsAuthor(t *testing.T) {
	for actor, want := range map[string]string{
		"kubernetes/user:anna": "user", "kubernetes:helm": "field-manager", "kubernetes/unknown": "unknown", "unix:uid=0": "",
	} {
		if got := EventProto(&Event{Kept: true, Actor: actor}); got.AuthorKind != want || got.Actor != actor {
			t.Errorf("%s: %v, want the kind %q", actor, got, want)
		}
	}
}
