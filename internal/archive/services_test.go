//go:build linux && !unit

package archive

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/varve-net/varve/internal/testkit/tests3"
)

// onMock opens an archive whose requests go straight to a mock. Host names below the endpoint exist only with wildcard.
func onMock(t *testing.T, location string, m *tests3.Mock, wildcard bool) *Archive {
	a := open(t, location)
	a.store.(*s3Store).http = smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
		r.Host = r.URL.Host
		if r.Host != "s3.test" && !wildcard {
			return nil, &net.DNSError{Name: r.Host, Err: "no such host", IsNotFound: true}
		}
		if r.Body == nil {
			r.Body = io.NopCloser(strings.NewReader(""))
		}
		answer := httptest.NewRecorder()
		m.ServeHTTP(answer, r)
		return answer.Result(), nil
	})
	return a
}

func useEndpoint(t *testing.T) {
	for name, value := range tests3.Env("https://s3.test") {
		t.Setenv(name, value)
	}
}

func TestAddressing(t *testing.T) {
	useEndpoint(t)
	onlyHosts := tests3.Rules{Domain: "s3.test", Path: tests3.Refusal{Status: 403, Code: "SecondLevelDomainForbidden"}}
	for name, c := range map[string]struct {
		bucket, query string
		rules         tests3.Rules
		wildcard      bool
		fails         string
	}{
		"only host names":            {"audit", "", onlyHosts, true, ""},
		"host names are set":         {"audit", "?addressing=virtual", onlyHosts, true, ""},
		"the path is set":            {"audit", "?addressing=path", onlyHosts, true, "add ?addressing=virtual"},
		"no DNS name for the bucket": {"audit", "", tests3.Rules{}, false, ""},
		"the server ignores hosts":   {"audit", "", tests3.Rules{}, true, ""},
		"dots and TLS":               {"audit.example", "", tests3.Rules{Domain: "s3.test"}, false, ""},
		"neither works":              {"audit", "", onlyHosts, false, "no such host"},
		"Google":                     {"audit", "", tests3.Rules{Domain: "s3.test", Google: true}, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			location, m := "s3://"+c.bucket+"/prod"+c.query, &tests3.Mock{Bucket: c.bucket, Rules: c.rules}
			n := newNode(t)
			if err := n.write(onMock(t, location, m, c.wildcard)); c.fails != "" {
				says(t, err, c.fails)
			} else {
				must(t, err)
				n.isIn(onMock(t, location, m, c.wildcard))
			}
		})
	}
}

var (
	accessDenied = tests3.Refusal{Status: 403, Code: "AccessDenied"}
	retained     = tests3.Refusal{Status: 403, Code: "RetentionPolicyNotMet"}
	immutable    = tests3.Refusal{Status: 409, Code: "BlobImmutableDueToPolicy"}

	protectedBuckets = map[string]tests3.Rules{
		"Object Lock":      {NeedsMD5: true}, // it keeps old versions, and shows none of them
		"bucket policy":    {NeedsMD5: true, NeedsCondition: true, Delete: accessDenied},
		"Google retention": {Google: true, Overwrite: retained, Delete: retained},
		"immutable blobs":  {Overwrite: immutable, Delete: immutable},
	}
)

func TestProtectedBuckets(t *testing.T) {
	useEndpoint(t)
	warm := open(t, t.TempDir()) // the shared encoder and decoder must be made outside of the bubble
	newNode(t).mustWrite(warm).isIn(warm)
	for name, rules := range protectedBuckets {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &tests3.Mock{Bucket: "audit", Rules: rules}
				a, n := onMock(t, "s3://audit/prod", m, false), newNode(t)
				w := n.writer(a)
				const rounds = 30
				for range rounds {
					n.grow(1)
					round(t, w)
					time.Sleep(w.Interval)
				}
				signs := rounds
				if w.aliveKept {
					signs /= aliveRounds
				}
				if u := m.Usage(); u.Refused > 4 || u.Puts > rounds+signs+5 {
					t.Errorf("%d rounds: %+v", rounds, u)
				}

				// An object that is damaged gets another name if it cannot be replaced.
				m.Change(func(objects map[string][]byte) {
					for key, data := range objects {
						if strings.Contains(key, "-00000000000000000031-") {
							data[len(data)/2] ^= 1
						}
					}
				})
				_, err := a.Newest(t.Context())
				says(t, err, "checksum")
				round(t, w)
				n.isIn(a)

				// The first sign of life is old by now.
				time.Sleep(2 * longDead)
				ctx, stop := context.WithCancel(t.Context())
				go w.Run(ctx)
				synctest.Wait()
				if _, err := a.AwaitSilence(ctx, func(string, time.Duration) {}); !errors.Is(err, ErrInUse) {
					t.Errorf("a running cluster counts as dead: %v", err)
				}
				stop()
				_, err = a.AwaitSilence(t.Context(), func(string, time.Duration) {})
				must(t, err)
			})
		})
	}
}

// An archive that cannot be merged grows, but the work of a round and of a start does not.
func TestRoundsStayCheapWithoutMerges(t *testing.T) {
	useEndpoint(t)
	m := &tests3.Mock{Bucket: "audit", Rules: protectedBuckets["immutable blobs"]}
	a, n := onMock(t, "s3://audit/prod", m, false), newNode(t)
	w := n.writer(a)
	round(t, w)
	for range pageKeys + 100 {
		at := n.grow(1).View().Revision()
		_, err := w.writeRecords(t.Context(), w.begun, span{at, at}, nil)
		must(t, err)
	}
	round(t, w)
	round(t, w)
	m.Usage()
	for range 5 {
		n.grow(1)
		says(t, round(t, w), "up to revision")
	}
	if u := m.Usage(); u.Listed > 50 || u.Puts != 5 {
		t.Errorf("5 rounds: %+v", u)
	}
	m.Change(func(objects map[string][]byte) {
		for key := range objects {
			if strings.HasSuffix(key, kindCheckpoint) {
				delete(objects, key)
			}
		}
	})
	round(t, w)
	gets := 0
	n.starts(withHook(a, func(string) error { gets++; return nil }))
	if gets > 10 {
		t.Errorf("a start takes %d requests", gets)
	}
}

func TestTablesInProtectedBuckets(t *testing.T) {
	useEndpoint(t)
	for name, rules := range protectedBuckets {
		t.Run(name, func(t *testing.T) {
			newTableKit(t, onMock(t, "s3://audit/prod", &tests3.Mock{Bucket: "audit", Rules: rules}, false)).lateNode()
		})
	}
}

// The server ignores If-None-Match, so the slower leader replaces the other's plan by one with fewer rows.
func TestTablesAgreeOnAReplacedPlan(t *testing.T) {
	useEndpoint(t)
	k := newTableKit(t, onMock(t, "s3://audit/prod", &tests3.Mock{Bucket: "audit", Rules: tests3.Rules{Google: true}}, false))
	fast := k.leader(nil)
	slow := k.leader(func(string) error {
		k.clock = k.clock.Add(time.Second)
		k.send(fast, "n1", 0, 20)
		return fast.round(t.Context())
	})
	must(t, slow.round(t.Context()))
	must(t, k.work(fast))
	k.nextHour()
	must(t, k.work(k.leader(nil)))
	k.wantEachRowOnce()
}
