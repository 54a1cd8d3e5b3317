package input

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"reflect"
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
		if err != nil || (len(got)+len(want) > 0 && !reflect.DeepEqual(got, want)) {
			t.Errorf("%s was read as %s, %v", text, written, err)
		}
	})
}
