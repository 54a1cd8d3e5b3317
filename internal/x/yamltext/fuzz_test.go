package yamltext

import (
	"encoding/json"
	"reflect"
	"testing"

	"sigs.k8s.io/yaml"
)

// The YAML has the values of the JSON, also for the parser of kubectl. Lines stays inside the text.
func FuzzFromJSON(f *testing.F) {
	f.Add(`{"spec": {"ingress": [{"port": "80"}, {"a": "two\nlines\n", "b": [1, 0.5, true, null, "", "null"]}]}}`, "spec", "ingress")
	f.Add(`[{"a": {}}, []]`, "0", "a")
	f.Add(`{"a": ["yes", "off", "1:20"], "n": " x\n"}`, "a", "-1")
	f.Add(`{"<<": {"a": "\u007f\u0085"}, "b": ["\n x", "\tx\n"]}`, "b", "1")
	f.Fuzz(func(t *testing.T, doc, first, second string) {
		var want, got any
		if json.Unmarshal([]byte(doc), &want) != nil {
			return
		}
		compact, err := json.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}
		text, err := FromJSON(compact)
		if err == nil {
			err = yaml.Unmarshal(text, &got)
		}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%s became %q, which is %#v, %v", compact, text, got, err)
		}
		if from, to := Lines(text, first, second); from > to || to > len(text) {
			t.Errorf("%q.%q is in the lines %d to %d of %q", first, second, from, to, text)
		}
	})
}

func TestYAMLStaysYAML(t *testing.T) {
	const text = "kind: NetworkPolicy\nspec:\n  podSelector: {}\n"
	if got, err := FromJSON([]byte(text)); err != nil || string(got) != text {
		t.Errorf("got %q, %v", got, err)
	}
}
