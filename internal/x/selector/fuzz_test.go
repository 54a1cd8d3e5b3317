package selector

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/labels"
)

// A selector that kubectl also accepts selects the same here.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"", "a=b", "a==b, c!=d", "!a,c", "a in (b, d),c notin (d)", "a=", "a in (b,)", "a in ()"} {
		f.Add(text, "b", "d")
	}
	f.Fuzz(func(t *testing.T, text, a, c string) {
		ours, err := Parse(text)
		theirs, theirErr := labels.Parse(text)
		// kubectl takes a zero byte for the end of the text.
		if err != nil || theirErr != nil || strings.Contains(text, "\x00") {
			return
		}
		for _, set := range []labels.Set{{}, {"a": a}, {"c": c}, {"a": a, "c": c}, {"a": ""}} {
			if got, want := ours.Matches(set), theirs.Matches(set); got != want {
				t.Errorf("%q matches %v: %t, and for kubectl %t", text, set, got, want)
			}
		}
	})
}
