package kubernetes

import (
	"iter"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/fsm"
)

func TestSourceKnowsWhichSlicesAreHeadless(t *testing.T) {
	t.Parallel()
	slice := func(name string, headless bool) any {
		if headless {
			return &metav1.ObjectMeta{Name: name, Labels: map[string]string{"headless": ""}}
		}
		return &metav1.ObjectMeta{Name: name}
	}
	s := newSource(t.Context(), kind{
		read:       func(o any) *desired { return &desired{headless: o.(*metav1.ObjectMeta).Labels != nil} },
		namesInLog: func(fsm.View) iter.Seq[string] { return slices.Values([]string{}) },
	}, fsm.New("test").View, func() {})
	check := func(err error, want ...string) {
		t.Helper()
		var got []string
		s.eachIn(headlessSlices, func(name string, _ *desired) { got = append(got, name) })
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			t.Fatalf("got %v, %v; want %v", got, err, want)
		}
	}
	check(s.Replace([]any{slice("a", true), slice("b", false)}, ""), "a")
	check(s.Update(slice("b", true)), "a", "b")
	check(s.Update(slice("a", false)), "b")
	check(s.Delete(slice("b", true)))
	check(s.Add(slice("c", true)), "c")
	check(s.Replace([]any{slice("d", true)}, ""), "d")
}
