package subscription

import "testing"

func TestFiltersMatchWholeNames(t *testing.T) {
	for _, tt := range []struct {
		stream, name string
		want         bool
	}{
		{"namespace/team-1", "namespace/team-1", true},
		{"namespace/team-18", "namespace/team-1", false},
		{"namespace/team-1", "namespace/team-1/", false},
		{"namespace/team-1", "namespace", true},
		{"namespace/team-1", "namespace/", true},
		{"namespace/team-1", "name", false},
		{"policy/cnp/shop/web", "policy/cnp/shop", true},
		{"policy/cnp/shop-2/web", "policy/cnp/shop", false},
		{"policy/cnp/shop/web", "", true},
	} {
		if got := inStream(tt.stream, tt.name); got != tt.want {
			t.Errorf("stream %q by %q: %t", tt.stream, tt.name, got)
		}
	}
	const actor = "unix:uid=1000,gid=100,pid=17,login=10"
	for part, want := range map[string]bool{
		"uid=1000": true, "uid=100": false, "gid=100": true, "id=100": false, "login=10": true,
		"login=1": false, "1000": true, "uid=1000,gid=100": true, "unix": true, "": true, actor: true,
	} {
		if got := containsWord(actor, part); got != want {
			t.Errorf("actor by %q: %t", part, got)
		}
	}
}
