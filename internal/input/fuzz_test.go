package input

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

// Any bytes become UTF-8. A text is the same in UTF-8 and in UTF-16.
func FuzzText(f *testing.F) {
	for _, text := range []string{"a: é\n", "\ufeffa\n\ufeffb", "a # \xe9\n", "\xff\xfea\x00b", "\x00\x00\xfe\xff\x00\x00\x00a"} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		text, err := Text(data)
		if !utf8.Valid(text) {
			t.Fatalf("%q became %q, %v", data, text, err)
		}
		if err != nil || bytes.ContainsAny(text, "\x00"+byteOrderMark) {
			return
		}
		wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(byteOrderMark+string(text))))
		if again, err := Text(wide); err != nil || !bytes.Equal(again, text) {
			t.Errorf("%q in UTF-16 was read as %q, %v", text, again, err)
		}
	})
}

// An object of JSON has the values that encoding/json finds.
func FuzzJSON(f *testing.F) {
	f.Add(`{"a": [1, -0.5, 1e3, true, null, "yes", "\/\ud83d\ude00\u0000"], "<<": {"b": "1"}}`)
	f.Fuzz(func(t *testing.T, text string) {
		var want map[string]any
		if json.Unmarshal([]byte(text), &want) != nil || want == nil {
			return
		}
		var read map[string]any
		if _, err := DecodeSettings([]byte(text), &read); err != nil {
			return // such as a key that is there twice
		}
		written, err := json.Marshal(read)
		var got map[string]any
		if err == nil {
			err = json.Unmarshal(written, &got)
		}
		if err != nil || len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
			t.Errorf("%s was read as %s, %v", text, written, err)
		}
	})
}

// A kustomization, which may include itself, gives only the files that it names, and each problem names its file.
func FuzzKustomization(f *testing.F) {
	f.Add("namespace: shop\nresources: [listed.yaml, base, .]\nimages: [{name: a}]\n")
	f.Add("bases: [base]\npatches: [{path: patch.yaml, target: {kind: Deployment}}, {patch: 'kind: Service'}]\nnamePrefix: a\n")
	dir := f.TempDir()
	put := func(t testing.TB, name, text string) {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"listed.yaml", "unlisted.yaml", "patch.yaml", "base/service.yaml"} {
		put(f, name, "apiVersion: v1\nkind: Service\nmetadata: {name: a}\n")
	}
	put(f, "base/kustomization.yaml", "resources: [service.yaml, ..]")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "..") || strings.ContainsAny(text, "\\\x00") { // stay in the folder, and hide no name in escapes
			return
		}
		put(t, "kustomization.yaml", text)
		files, _, err := Find([]string{dir}, Options{Workloads: true})
		if err != nil && !errors.Is(err, ErrNoFiles) {
			t.Fatal(err)
		}
		for _, file := range files {
			if file.Err != nil && !strings.Contains(file.Err.Error(), dir) {
				t.Errorf("the error names no file: %v", file.Err)
			}
			if filepath.Base(file.Name) == "unlisted.yaml" && !strings.Contains(text, "unlisted.yaml") {
				t.Errorf("%s was read", file.Name)
			}
		}
	})
}
