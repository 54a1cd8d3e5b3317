package intake

import (
	"strings"
	"testing"

	"github.com/varve-net/varve/api/hubble/flow"
)

// A replay takes a text for cut only if it has 1,024 bytes or more.
func TestACutTextDoesNotLookWhole(t *testing.T) {
	t.Parallel()
	for sent, want := range map[int]int{300: 300, 5000: 1024} {
		request := &flow.HTTP{Method: strings.Repeat("€", sent), Url: "http://web/" + strings.Repeat("a", sent-1)}
		r, ok := requestOf(&flow.Layer7{Type: flow.L7FlowType_RESPONSE, Record: &flow.Layer7_Http{Http: request}}, &packet{})
		looksWhole := r.Method != request.Method && len(r.Method) < 1024
		if !ok || len(r.Path) != want || looksWhole {
			t.Errorf("of %d characters, the path keeps %d bytes, and the method %d", sent, len(r.Path), len(r.Method))
		}
	}
}
