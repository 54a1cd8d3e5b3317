package apiroute

import (
	"slices"
	"strings"
	"testing"
)

func TestParseURLs(t *testing.T) {
	got, err := ParseURLs(" https://192.0.2.1:6443/ api.example,\nhttps://[2001:db8::1]")
	want := []string{"192.0.2.1:6443", "api.example:443", "[2001:db8::1]:443"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	for bad := range strings.FieldsSeq("http://a https:// a/path a?b user@a a:0 a:65536 a:b :443 2001:db8::1") {
		if _, err := ParseURLs(bad); err == nil {
			t.Errorf("%s is accepted", bad)
		}
	}
}

func FuzzParseURLs(f *testing.F) {
	f.Add("https://192.0.2.1:6443 [2001:db8::1],api.example")
	f.Fuzz(func(t *testing.T, list string) {
		hosts, _ := ParseURLs(list)
		again, err := ParseURLs(strings.Join(hosts, " "))
		if err != nil || !slices.Equal(hosts, again) {
			t.Errorf("%q becomes %q, %v", hosts, again, err)
		}
	})
}
