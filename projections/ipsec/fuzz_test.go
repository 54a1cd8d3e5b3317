package ipsec

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// Keys can be written and read again, and no error shows one.
func FuzzParseKeys(f *testing.F) {
	key := strings.Repeat("5a", 20)
	f.Add("# old\r\n3+ " + Algorithm + " 0x" + key + " 128\r\n\n4 " + Algorithm + " " + key + key[:16] + " 128")
	f.Add(key + " " + key + " " + key + " " + key)
	f.Add("3 " + Algorithm + " " + key + "0 128")
	hexadecimal := regexp.MustCompile(`[0-9a-fA-F]{12}`)
	f.Fuzz(func(t *testing.T, file string) {
		keys, err := ParseKeys([]byte(file))
		if err != nil {
			if hexadecimal.MatchString(err.Error()) {
				t.Errorf("the error may have a part of a key: %v", err)
			}
			return
		}
		var lines []string
		for _, k := range keys {
			lines = append(lines, k.Line())
		}
		if again, err := ParseKeys([]byte(strings.Join(lines, "\n"))); err != nil || !reflect.DeepEqual(again, keys) {
			t.Errorf("%q was read as %q, which gives other keys: %v", file, lines, err)
		}
	})
}
