//go:build linux && !unit

package archive

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/tests3"
)

// The tests run in a namespace that has only a loopback interface.
func TestMain(m *testing.M) { os.Exit(testns.Main(testleak.Tests{M: m}, "archive")) }

// A proxy in front of a real server adds faults.
func TestS3(t *testing.T) {
	const address = "127.0.0.1:9000"
	bucket := tests3.Start(t, nil, address)
	dir, crowded := filepath.Join(bucket, "prod"), filepath.Join(bucket, "crowded", root)
	must(t, os.MkdirAll(crowded, 0o750))
	for i := range 1000 {
		must(t, os.WriteFile(filepath.Join(crowded, fmt.Sprint("0-", i)), nil, 0o600))
	}

	var fault atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
	var nextPages atomic.Int64
	server := &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", address },
		Transport: &http.Transport{DisableCompression: true},
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("continuation-token") {
			nextPages.Add(1)
		}
		if f := fault.Load(); f == nil || !(*f)(w, r) {
			server.ServeHTTP(w, r)
		}
	}))
	defer proxy.Close()
	for name, value := range tests3.Env(proxy.URL) {
		t.Setenv(name, value)
	}
	t.Setenv("AWS_MAX_ATTEMPTS", "2")
	newTableKit(t, open(t, "s3://"+tests3.Bucket+"/tables")).lateNode()
	set := func(f func(http.ResponseWriter, *http.Request) bool) { fault.Store(&f) }
	refuse := func(method string, status int, code string, times int64) {
		var left atomic.Int64
		left.Store(times)
		set(func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method != method || left.Add(-1) < 0 {
				return false
			}
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
			return true
		})
	}

	const location = "s3://" + tests3.Bucket + "/prod"
	a, n := open(t, location), newNode(t)
	if newest, err := a.Newest(t.Context()); err != nil || newest.State != nil {
		t.Fatalf("a new prefix has a log: %v", err)
	}
	for range mergeCount + 1 {
		n.grow(1).mustWrite(a)
	}
	refuse(http.MethodDelete, http.StatusForbidden, "AccessDenied", 99)
	w := n.grow(1).writer(a)
	says(t, round(t, w), "refuses deletions", "s3:DeleteObject")
	refuse(http.MethodPut, http.StatusServiceUnavailable, "SlowDown", 1)
	n.grow(1).mustWrite(a).isIn(a)
	if left := files(t, dir, kindRecords); len(left) >= mergeCount {
		t.Errorf("merged objects stay: %v", left)
	}
	refuse(http.MethodGet, http.StatusForbidden, "AccessDenied", 99)
	_, err := a.Newest(t.Context())
	says(t, err, location, "s3:ListBucket")

	// An answer that breaks off is an error, and no damage.
	set(func(w http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, kindRecords) {
			w.Header().Set("Content-Length", "100")
			fmt.Fprint(w, "half")
		}
		return strings.HasSuffix(r.URL.Path, kindRecords)
	})
	_, err = a.Download(t.Context())
	says(t, err, "read "+location, "."+kindRecords, "unexpected EOF")
	fault.Store(nil)

	// The server keeps half of an object.
	before := n.upTo(n.View().Revision())
	n.grow(3).mustWrite(a)
	must(t, a.remove(t.Context(), aliveKey)) // the writer has got no answer
	objects := files(t, dir, kindRecords)
	_, key, _ := strings.Cut(objects[len(objects)-1], root+"/")
	must(t, a.put(t.Context(), key, []byte("half")))
	says(t, before.isIn(a).Notes, "incomplete")
	if c := n.mustWrite(a).mustWrite(a).isIn(a); len(c.Notes) > 0 {
		t.Error(c.Notes)
	}

	n.isIn(open(t, location+"//"))

	// The log is on the second page of the listing.
	a = open(t, "s3://"+tests3.Bucket+"/crowded")
	says(t, n.mustWrite(a).recover(1).mustWrite(a).isIn(a).Notes, "has not written are not used: 1000")
	if nextPages.Load() == 0 {
		t.Error("no listing had a second page")
	}
	says(t, before.grow(1).write(a), "it has epoch 1")

	_, err = open(t, "s3://missing/prod").Newest(t.Context())
	says(t, err, "s3://missing/prod", "create the bucket")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "wrong")
	says(t, n.write(open(t, location)), "correct the credentials")
	proxy.Close()
	says(t, n.write(open(t, location)), "connection refused", "AWS_ENDPOINT_URL")
}
