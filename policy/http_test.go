package policy

import (
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"
)

func TestHTTPMatch(t *testing.T) {
	rules := &L7Rules{HTTP: []HTTPRule{
		{Method: "GET", Path: "/public/.*"},
		{Method: "GET|HEAD", Path: "/v[12]/x", Host: `.*\.example\.com`},
		{Path: "/team", Headers: []HTTPHeader{{Name: "x-team", Value: "blue"}, {Name: "x-any"}}},
		{Path: "/log", Headers: []HTTPHeader{{Name: "x-team", Value: "blue", Mismatch: "LOG"}, {Name: "x-any", Mismatch: "DELETE"}}},
		{Path: "/add", Headers: []HTTPHeader{{Name: "x-team", Value: "blue", Mismatch: "ADD"}}},
		{Path: `\Q/v1.0`},
	}}
	m, err := rules.Matcher()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		request string // method, path, host, headers
		rule    int    // index of the matching rule; -1: none
	}{
		{"GET /public/ x", 0}, {"GET /public/a?b=c x", 0}, {"GET /public x", -1}, {"POST /public/ x", -1}, {"GET /x/public/ x", -1},
		{"HEAD /v2/x a.example.com", 1}, {"GET /v2/x/ a.example.com", -1}, {"GET /v2/x a.example.com.evil", -1}, {"GETX /v1/x a.example.com", -1},
		{"PUT /team x x-team=blue x-any=", 2}, {"PUT /team x x-team=red x-any=1", -1}, {"PUT /team x x-team=blue", -1}, {"PUT /team x x-team=red x-team=blue x-any=1", -1},
		{"GET /v1.0 x", 5}, {"GET /v1x0 x", -1}, {"GET /log x", 3}, {"GET /add x x-team=red", 4},
		{"GET /public/../secret x", -1}, {"GET /public//a x", 0}, {"GET /public/%2e%2e/secret x", -1},
	} {
		f := strings.Fields(c.request)
		r := HTTPRequest{Method: f[0], Path: f[1], Host: f[2], Header: func(name string) (out []string) {
			for _, h := range f[3:] {
				if n, v, _ := strings.Cut(h, "="); n == name {
					out = append(out, v)
				}
			}
			return out
		}}
		a := m.Request(&r)
		want := ""
		if c.rule >= 0 {
			want = rules.HTTP[c.rule].String()
		}
		if a.Allowed != (c.rule >= 0) || a.Rule != want {
			t.Errorf("%s: %+v", c.request, a)
		}
		switch c.rule {
		case 3:
			if !slices.Equal(a.Logged, []string{"x-team"}) || !slices.Equal(a.Edits, []HTTPEdit{{Name: "x-any", Remove: true}}) {
				t.Errorf("%+v", a)
			}
		case 4:
			if !slices.Equal(a.Edits, []HTTPEdit{{Name: "x-team", Add: "blue"}}) {
				t.Errorf("%+v", a)
			}
		}
	}
	again, err := ParseL7Rules(rules.Text())
	if err != nil || again.Text() != rules.Text() {
		t.Errorf("%v, %v", again, err)
	}
}

func TestPathProblem(t *testing.T) {
	for _, p := range []string{"", "/", "*", "/a/b.c/..d/...", "/a%20b/%C3%A9", "/a?b=//../%2e%2f", "/~x/-_.", "/a;b=c/d", "/100%25", "/save%2510now", "/a%25"} {
		if got := PathProblem(p); got != "" {
			t.Errorf("%s: %s", p, got)
		}
	}
	for _, p := range []string{
		"//", "/a//b", "/.", "/..", "/a/../b", "/a/./b", "/a/..", "/a/..;x/b", "/%2e%2E/", "/%61", "/a%2fb", "/a%5Cb", "/a%00", "/a%", "/a%4", "/a%zz",
		`/a\..\b`, "/a b", "/é", "/a#b", "/a\x7f", "/%252e%252E/a", "/a%25252fb", "/a%255Cb",
	} {
		if PathProblem(p) == "" {
			t.Errorf("%s is accepted", p)
		}
	}
}

// Go's own functions do not change a path that PathProblem accepts.
func FuzzPathProblem(f *testing.F) {
	f.Add("/a/b?c")
	f.Add("/a/%2e./b")
	f.Add("/?\x00") // PathProblem does not look at the query, but no such request gets that far
	f.Fuzz(func(t *testing.T, p string) {
		if !strings.HasPrefix(p, "/") || (&HTTPRequest{Method: "GET", Path: p}).Problem() != "" || PathProblem(p) != "" {
			return
		}
		u, err := url.ParseRequestURI(p)
		if err != nil {
			t.Fatalf("%q: %v", p, err)
		}
		if clean := path.Clean(u.Path); clean != u.Path && clean+"/" != u.Path {
			t.Fatalf("other programs may read %q as %q", p, clean)
		}
	})
}
