package policy

import (
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func judgeTarget(t testing.TB, method, host, target string, rules ...HTTPRule) L7Answer {
	t.Helper()
	m, err := (&L7Rules{HTTP: rules}).Matcher()
	if err != nil {
		t.Fatal(err)
	}
	r := HTTPRequest{Method: method, Host: host, Header: func(string) []string { return nil }}
	r.SetTarget(target)
	return m.Request(&r)
}

func TestReadingsOfPaths(t *testing.T) {
	t.Parallel()
	const odd = `/a%2Fb //a /%7Ea /a/../../b /a\b /100% /a%00 /a#b /é /%252e%252e/`
	for _, c := range []struct{ rule, allowed, denied string }{
		{"", odd, "a *"},
		{".*", odd, ""},
		{"^/.*$", odd, ""},
		{
			"/public/.*",
			`/public/a%2Fb /public//a /public/%7Ea /public/./a /public/a/../b /public/a\b /public/é /public/a%252Fb /public/a%2Fb?c=/../..`,
			`/%70ublic/a //public/a /public%2Fa /public/.. /public/%2e%2E/a /public/..%2Fa /public/..%5Ca /public/..\a /public/..;x/a /public/..%3B/a
			/public//../a /public/;x/../a /public/a%2Fb/../../c /public/a%2F..%2F..%2Fc /public/%252e%252e/a /public/%25%32%65%25%32%65/a
			/public/../a%3F/../public/b /public/a%00 /public/.%09./a /public/%u002e /public/a#b /public/` +
				"\xc0\xae /public/" + strings.Repeat("a/b/../", 100),
		},
		{"/users/[^/]+", "/users/%7Ea /users/a%20b", `/users/a%2Fb /users/a%5Cb /users/a\b /users/.. /users/%2e`},
		{`.*/static/.*`, "/a//static/b", "//static/secret"},
		{`/a%20b/.*`, "/a%20b/c%2Fd", "/a%20b/%2E%2E"},
		{`/(~|%7[Ee])a/.*`, "/~a/b /%7ea/b", "/%7ea/../b"},
		// Rules that spell an unusual path themselves.
		{"/projects/a%2Fb", "/projects/a%2Fb", "/projects/a/b"},
		{"/static//.*", "/static//a /static///a", "/static//../a"},
		{`/queues/%2[Ff]/[^/]+`, "/queues/%2F/a /queues/%2f/%7Ea", "/queues/%2F/a%2Fb /queues/%2F/.. /queues/%2F/%2e%2e"},
		{`/a%2F.*`, "/a%2F /a%2Fb/c", "/a%2F.. /a%2F%2e%2e/b"},
		{`/a%2.*`, "/a%20", "/a%2F"},
	} {
		for want, targets := range map[bool]string{true: c.allowed, false: c.denied} {
			for target := range strings.FieldsSeq(targets) {
				if a := judgeTarget(t, "GET", "x", target, HTTPRule{Path: c.rule}); a.Allowed != want {
					t.Errorf("rule %q, %.80s: %+v", c.rule, target, a)
				}
			}
		}
	}
	a := judgeTarget(t, "GET", "x", "/public/..%2F?token", HTTPRule{Path: "/public/.*"})
	if want := `a server may read the path as "/", which the rule does not allow`; a.Problem != want {
		t.Errorf("problem %q, want %q", a.Problem, want)
	}
}

// Whatever Go's own functions make of an allowed path, in any order, stays in the rule's folder.
func TestAllowedPathsStayInside(t *testing.T) {
	t.Parallel()
	pieces := rapid.SampledFrom([]string{"/", "/", "/", "a", "a/", "..", "../", ".", "%2e", "%2F", "%252F", `\`, "%5C", ";", "%7E"})
	steps := rapid.SampledFrom([]func(string) string{
		func(p string) string { return path.Clean(p) + "/" },
		func(p string) string { return strings.ReplaceAll(p, `\`, "/") },
		func(p string) string { return strings.ReplaceAll(p, "..;", "..") },
		func(p string) string { decoded, _ := url.PathUnescape(p); return decoded },
	})
	rapid.Check(t, func(r *rapid.T) {
		for range 20 {
			sent := "/public/" + strings.Join(rapid.SliceOfN(pieces, 1, 8).Draw(r, "path"), "")
			if !judgeTarget(t, "GET", "x", sent, HTTPRule{Path: "/public/.*"}).Allowed {
				continue
			}
			read := sent
			for _, step := range rapid.SliceOfN(steps, 1, 5).Draw(r, "steps") {
				read = step(read)
			}
			if !strings.HasPrefix(path.Clean(read)+"/", "/public/") {
				r.Fatalf("%s is allowed, but can become %s", sent, read)
			}
		}
	})
}

func TestTargetsAndHosts(t *testing.T) {
	t.Parallel()
	web := HTTPRule{Host: "web", Path: `/(\?.*)?`}
	for _, c := range []struct {
		request string // method, Host, target
		rule    HTTPRule
		want    bool
	}{
		{"GET other http://web/", web, true},
		{"GET web HTTP://web", web, true},
		{"GET web http://web?a", web, true},
		{"GET web http://web:80/", web, true},
		{"GET web ftp://user:password@web/", web, true},
		{"GET web https://web:80/", web, false},
		{"GET web http://other/", web, false},
		{"GET web http://other/", HTTPRule{Headers: []HTTPHeader{{Name: "host", Value: "web"}}}, false},
		{"GET web http://[fd00::1]:8080/", HTTPRule{Host: `\[fd00::1\]:8080`}, true},
		{"OPTIONS web http://web", HTTPRule{Path: `\*`}, true},
		{"CONNECT web other:443", HTTPRule{Host: "other:443"}, true},
		{"CONNECT web a@other:443", HTTPRule{}, false},
		{"GET web http://other@web/", HTTPRule{}, false},
		{`GET web http://web\secret/`, HTTPRule{}, false},
		{"GET web http://web:80secret/", HTTPRule{}, false},
		{"GET web http:///a", HTTPRule{}, false},
		{"GET web file://web/a", HTTPRule{}, false},
		{"GET a:1,b:2 /", HTTPRule{Path: "/"}, true},
		{"GET /run/a.sock /", HTTPRule{Method: "GET"}, true},
		{"GET web/secret? /", HTTPRule{Path: "/"}, false},
		{"GET other,a.web /", HTTPRule{Host: `.*\.web`}, false},
		{"GET other:.web /", HTTPRule{Host: `.*\.web`}, false},
		{"GET [fd00::1].web /", HTTPRule{Host: `.*\.web`}, false},
		{`GET other\.web /`, HTTPRule{Host: `.*\.web`}, false},
		{`GET web\secret /`, HTTPRule{Path: "/"}, false},
		{"GET a.web:80 /", HTTPRule{Host: `.*\.web:80`}, true},
		{"GET [fd00::1]:80 /", HTTPRule{Host: `.*:80`}, true},
		{"GET fd00::1 /", HTTPRule{Host: "fd00::1"}, true},
	} {
		f := strings.Fields(c.request)
		if a := judgeTarget(t, f[0], f[1], f[2], c.rule); a.Allowed != c.want {
			t.Errorf("%s, rule %s: %+v", c.request, &c.rule, a)
		}
	}
}

// A client must neither keep a header nor get one by spelling a path so that another rule matches.
func TestEditsOfRuleInDoubt(t *testing.T) {
	t.Parallel()
	admin := HTTPRule{Path: "/admin/.*", Headers: []HTTPHeader{{Name: "x-user", Value: "guest", Mismatch: "REPLACE"}}}
	for target, want := range map[string][]HTTPEdit{
		"/admin/%7Ea": {{Name: "x-user", Remove: true, Add: "guest"}},
		"/%61dmin/a":  {{Name: "x-user", Remove: true}},
		"/other/%7Ea": nil,
	} {
		if a := judgeTarget(t, "GET", "x", target, admin, HTTPRule{}); !a.Allowed || !slices.Equal(a.Edits, want) {
			t.Errorf("%s: %+v", target, a)
		}
	}
}
