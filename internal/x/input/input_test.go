package input

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
	kubectl "sigs.k8s.io/yaml"
)

func encoded(e encoding.Encoding, text string) string {
	out, _ := e.NewEncoder().String(text)
	return out
}

// values decodes all documents that are not empty.
func values(text string) (all []any, err error) {
	for d, err := range Documents([]byte(text)) {
		if err != nil {
			return nil, err
		}
		var v any
		if problems := Decode(d.Root, &v); problems != nil {
			return nil, problems[0]
		}
		if v != nil {
			all = append(all, v)
		}
	}
	return all, nil
}

func TestFormsOfOneText(t *testing.T) {
	t.Parallel()
	const clean = "a: {b: é/😀, c: 1}\n---\nd: '\\/'\n"
	want := []any{map[string]any{"a": map[string]any{"b": "é/😀", "c": 1}}, map[string]any{"d": `\/`}}
	for name, text := range map[string]string{
		"clean":               clean,
		"PowerShell":          encoded(unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), strings.ReplaceAll(clean, "\n", "\r\n")),
		"UTF-16, big endian":  encoded(unicode.UTF16(unicode.BigEndian, unicode.UseBOM), clean),
		"UTF-16 without mark": encoded(unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM), clean),
		"UTF-32":              encoded(utf32.UTF32(utf32.LittleEndian, utf32.UseBOM), clean),
		"two marks":           byteOrderMark + strings.Replace(clean, "---\n", "---\n"+byteOrderMark, 1),
		"Latin-1 in comments": "# M\xfcller \x96\n" + strings.Replace(clean, "}\n", "} # \xe9\n", 1),
		"merge keys":          "a: {<<: [{b: é/😀}, {b: x, c: 2}], c: 1}\n---\n{<<: {d: x}, <<: {d: '\\/'}}",
		"escaped slash":       `a: {b: "é\/😀", c: 1}` + "\n---\n" + `d: \/`,
		"stream of JSON":      `{"a":{"b":"\u00e9\/\ud83d\ude00",` + "\n\t" + `"c":1}}{"d":"\\/"}`,
		"JSON in documents":   `{"a":{"b":"é\/😀","c":1}}` + "\n---\n" + `{"d":"\\\/"}`,
	} {
		got, err := values(text)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", name, err, diff)
		}
	}
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	bomb := "a0: &a0 [x]\n"
	for i := 1; i < 70; i++ {
		bomb += fmt.Sprintf("a%d: &a%d [*a%d, *a%d]\n", i, i, i-1, i-1)
	}
	nested := func(levels int, inner string) string {
		return strings.Repeat("[", levels) + inner + strings.Repeat("]", levels)
	}
	for want, text := range map[string]string{
		"line 2: the byte 0xfc is not UTF-8":             "a: b\nc: M\xfcller",
		"begins as UTF-16, but does not end so":          "\xff\xfea\x00:",
		"line 3: the value that begins here is not JSON": "{}\n{}\n{\"a\": }",
		"indent with spaces":                             "a:\n\tb: c",
		"no-break spaces":                                "a:\u00a0b\nc: d",
		"line 2: a: the key is given twice":              "a: 1\na: 2",
		"b: the key is given twice":                      "<<: {b: 1, b: 2}",
		"needs a mapping":                                "<<: 1",
		"within its own anchor":                          "a: &a [*a]",
		"aliases repeat over 2097152 values":             bomb,
		"aliases repeat over 64 MiB":                     "[&s " + strings.Repeat("x", 1<<20) + strings.Repeat(", *s", 65) + "]",
		"line 1: nested over 128":                        nested(200, ""),
		"line 2: nested over 128":                        "a: &a " + nested(100, "") + "\nb: " + nested(100, "*a"),
		"over 2097152 entries":                           "[" + strings.Repeat("a,", MaxEntries) + "]",
	} {
		if _, err := values(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// There is a warning exactly where kubectl reads a merge key in another way.
func TestMergeKeysBesideKubectl(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"{<<: {a: x}, a: z}", "{a: z, <<: {a: x}}", "{a: x, <<: {a: x}}", "{<<: [{a: x}, {a: z}]}", "{<<: {a: x}, <<: {a: z}}",
	} {
		var theirs map[string]string
		if err := kubectl.Unmarshal([]byte(text), &theirs); err != nil {
			t.Fatal(err)
		}
		for d, err := range Documents([]byte(text)) {
			if ours := scalar(Field(d.Root, "a")); err != nil || (ours != theirs["a"]) != (len(d.Warnings) > 0) {
				t.Errorf("%s: %q, for kubectl %q; warnings %v, %v", text, ours, theirs["a"], d.Warnings, err)
			}
		}
	}
}

func TestDecodeSettings(t *testing.T) {
	t.Parallel()
	var got struct {
		Port   uint16
		On     bool `yaml:"enabled"`
		Labels map[string]string
	}
	text := "---\n---\nport: \"80\"\nenabled: 'true'\nlabels:\n"
	for i := range 1000 {
		text += fmt.Sprintf("  k%d: %d\n", i, i)
	}
	unread, err := DecodeSettings([]byte(text+"---\nport: 81"), &got)
	hasScalars := got.Port == 80 && got.On
	hasLabels := len(got.Labels) == 1000 && got.Labels["k999"] == "999"
	hasSettings := hasScalars && hasLabels
	notesUnread := unread != nil && unread.Line == 1007
	if err != nil || !hasSettings || !notesUnread {
		t.Errorf("%v, %v, port %d, %d labels", err, unread, got.Port, len(got.Labels))
	}
	if _, err := DecodeSettings([]byte("Ports: 1"), &got); fmt.Sprint(err) != "line 1: Ports: unknown field; did you mean port?" {
		t.Error(err)
	}
}

func TestClasses(t *testing.T) {
	t.Parallel()
	for want, all := range map[Class][]string{
		Policy:  {"cilium.io/v2 CiliumNetworkPolicy", "extensions/v1beta1 NetworkPolicy"},
		Service: {"v1 Service", "apps/v1 Service", "v1 Endpoints", "discovery.k8s.io/v1 EndpointSlice"},
		Other: {"apps/v1 Deployment", "v1 Secret", "networking.k8s.io/v1 Ingress",
			"serving.knative.dev/v1 Service", "policy/v1 PodDisruptionBudget"},
		Foreign: {"projectcalico.org/v3 NetworkPolicy", "crd.antrea.io/v1beta1 ClusterNetworkPolicy"},
		Unknown: {
			"v1 Servce", "policy.networking.k8s.io/v1beta1 ClusterPolicy", "networking.k8s.io/v1 NetworkPolcy",
			"cilium.io/v2 CiliumEgressGatewayPolicy", "cillium.io/v2 CiliumNetworkPolcy",
			"k8s.cni.cncf.io/v1beta1 MultiNetworkPolicy", " Deployment",
		},
	} {
		for _, text := range all {
			if apiVersion, kind, _ := strings.Cut(text, " "); classify(apiVersion, kind) != want {
				t.Errorf("%s: class %d, want %d", text, classify(apiVersion, kind), want)
			}
		}
	}
}

// No text crashes the reader, and writing it again changes no value.
func FuzzDocuments(f *testing.F) {
	for _, text := range []string{
		"a: &a {b: [1, 0x10, 1.5, ~, yes, 'no', 2001-01-01, \"\\x01\\u2028é\"], ? c}\nd: {<<: *a, e: \"\\/\"}\nf: |\n  x\n  y\n",
		"---\n---\n- a\n", `{"a":null} {"b":[true,1e3]}`,
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want, err := values(text)
		if err != nil || strings.Contains(text, "kind") {
			return
		}
		var roots []*yaml.Node
		for d := range Documents([]byte(text)) {
			roots = append(roots, d.Root)
			if d.Root == nil {
				roots[len(roots)-1] = &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}
			}
		}
		again := Write(roots)
		got, err := values(string(again))
		if err != nil || fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", want) {
			t.Errorf("%q became %q: %v\n%#v\n%#v", text, again, err, want, got)
		}
	})
}
