package policy

import (
	"errors"
	"testing"
)

// Printing a policy reference or a label, and parsing the text again, gives the same value.
func FuzzRefsAndLabels(f *testing.F) {
	for _, text := range []string{"cnp/default/web", "ccnp/web", "np//a", "banp/default", "k8s:app=web", "reserved:host", "any:a=b=c", ":="} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		ref, refErr := ParseRef(text)
		again, err := ParseStream(ref.Stream())
		sameByStream := err == nil && again == ref
		if refErr == nil && (ref.String() != text || !sameByStream) {
			t.Errorf("%q is %v, and its stream is that of %v, %v", text, ref, again, err)
		}
		label, labelErr := ParseLabel(text)
		if again, err := ParseLabel(label.String()); labelErr == nil && (err != nil || again != label) {
			t.Errorf("%q is %v, and then %v, %v", text, label, again, err)
		}
		for _, err := range []error{refErr, labelErr} {
			if err != nil && !errors.Is(err, ErrInvalid) {
				t.Errorf("%q: %v", text, err)
			}
		}
	})
}
