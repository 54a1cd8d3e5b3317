package ui

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func get(t *testing.T, c *http.Client, method, url string, header http.Header) (int, string, http.Header) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	for k, v := range header {
		if req.Header[k] = v; k == "Host" {
			req.Host = v[0]
		}
	}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body), resp.Header
}

// The committed files in dist must have been built from the committed sources.
func TestBuiltFromItsSources(t *testing.T) {
	names, err := filepath.Glob("src/*")
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.New()
	for _, name := range append([]string{"build.mjs", "package-lock.json"}, names...) {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		sum.Write(append([]byte(name), data...))
	}
	want, err := built.ReadFile("dist/sources.sha256")
	if err != nil {
		t.Fatal(err)
	}
	if got := hex.EncodeToString(sum.Sum(nil)); got != strings.TrimSpace(string(want)) {
		t.Error("internal/ui/dist is older than its sources: run `make ui`, and commit what it writes")
	}
}

// Only a browser that logged in with a valid link, and uses the page's own address, gets an answer. It can
// call only the methods that the page needs.
func TestWhoGetsIn(t *testing.T) {
	now := time.Now()
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.URL.Path) })
	s := New("127.0.0.1:1", false)
	s.now = func() time.Time { return now }
	web := httptest.NewServer(s.Handler())
	defer web.Close()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	browser := &http.Client{Jar: jar}
	const call = "/api/varve.v1.TrafficService/Map"
	expect := func(what string, want int, method, path string, header http.Header) string {
		t.Helper()
		got, body, _ := get(t, browser, method, web.URL+path, header)
		if got != want {
			t.Errorf("%s: %d, want %d: %s", what, got, want, body)
		}
		return body
	}
	expect("without a link", 401, "GET", "/", nil)
	expect("without a link", 401, "POST", call, nil)
	expect("without a link", 401, "POST", "/api/layout", nil)
	expect("a wrong link", 401, "GET", "/login?token=x", nil)
	old := s.Link(Rights{API: api})
	now = now.Add(linkTime)
	expect("an old link", 401, "GET", old, nil)
	if page := expect("a link with a namespace", 200, "GET", s.Link(Rights{API: api})+"&namespace=shop", nil); !strings.Contains(page, `url=/#ns=shop"`) {
		t.Errorf("a link with a namespace leads to %q", page)
	}
	expect("a link with an invalid namespace", 400, "GET", s.Link(Rights{API: api})+"&namespace=a%22b", nil)
	expect("a link", 200, "GET", s.Link(Rights{API: api}), nil)
	if page := expect("the page", 200, "GET", "/", nil); !strings.Contains(page, "app.js") {
		t.Errorf("the page is %q", page)
	}
	if path := expect("a call", 200, "POST", call, nil); path != "/varve.v1.TrafficService/Map" {
		t.Errorf("the API was called at %s", path)
	}
	expect("the layout of the map", 200, "POST", "/api/layout", nil)
	const change = "/api/varve.v1.PolicyService/Apply"
	expect("a call that the page does not make", 405, "POST", "/api/varve.v1.PolicyService/Delete", nil)
	expect("a call that changes something", 403, "POST", change, nil)
	expect("a link that allows changes", 200, "GET", s.Link(Rights{API: api, Changes: true}), nil)
	expect("a change that the link allows", 200, "POST", change, nil)
	expect("another page", 403, "POST", call, http.Header{"Sec-Fetch-Site": {"cross-site"}})
	expect("another name", 403, "GET", "/", http.Header{"Host": {"evil.example"}})
	now = now.Add(sessionTime)
	expect("an old session", 401, "GET", "/", nil)

	_, _, header := get(t, browser, "GET", web.URL+"/", nil)
	if csp := header.Get("Content-Security-Policy"); !strings.Contains(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
		t.Errorf("content security policy: %q", csp)
	}
}

func TestManySessionsOfOneOwnerEndNoOther(t *testing.T) {
	all, now := map[string]admission{}, time.Now()
	first := admit(all, Rights{Owner: "anna"}, now, time.Hour)
	for range 2 * maxSessions {
		admit(all, Rights{Owner: "eve"}, now.Add(time.Second), time.Hour)
	}
	if _, ok := find(all, first, now); !ok || len(all) != maxSessions {
		t.Errorf("the first session is kept: %t; %d sessions exist", ok, len(all))
	}
}
