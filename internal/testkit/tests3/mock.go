package tests3

import (
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// Refusal is an error that a service answers with. The zero Refusal allows the request.
type Refusal struct {
	Status int
	Code   string
}

// Rules say in what a service differs from a plain bucket.
type Rules struct {
	// Domain is the host below which buckets have their names; empty: the server takes the bucket from the path.
	Domain string
	// Path answers a request with the bucket in its path.
	Path Refusal
	// Google changes Accept-Encoding before it checks the signature. It refuses the parameter x-id and the newer
	// checksums, and ignores If-None-Match in a PUT.
	Google bool
	// NeedsMD5 refuses a PUT without Content-MD5, as S3 Object Lock does.
	NeedsMD5 bool
	// NeedsCondition refuses a PUT without If-None-Match, as a bucket policy with s3:if-none-match does.
	NeedsCondition bool
	// Overwrite answers a PUT for a key that exists, and Delete a DELETE.
	Overwrite, Delete Refusal
	// Default is the bucket's default encryption; zero: it has none. ReadDefault answers a request for it.
	Default     Encryption
	ReadDefault Refusal
	// AllowsEncryption is a bucket policy about the headers of a PUT; nil: it allows all.
	AllowsEncryption func(Encryption) bool
	// KMS answers a PUT that needs a key of KMS.
	KMS Refusal
}

// Usage counts what a [Mock] has done.
type Usage struct {
	Puts, Deletes, Refused int
	// Listed is the number of keys in all listings.
	Listed int
}

// Mock is an S3 server in memory. It has one bucket, and checks signatures.
type Mock struct {
	Rules
	Bucket string

	mu      sync.Mutex
	objects map[string][]byte
	usage   Usage

	encrypted map[Encryption]int // see Encrypted
}

// Usage returns what the server has done since the last call.
func (m *Mock) Usage() (u Usage) {
	m.mu.Lock()
	defer m.mu.Unlock()
	u, m.usage = m.usage, Usage{}
	return u
}

// Change calls fn with the objects by key. No rule applies to its changes.
func (m *Mock) Change(fn func(objects map[string][]byte)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn(m.objects)
}

// ServeHTTP implements [http.Handler].
func (m *Mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	answer, refusal := m.answer(r, body)
	if refusal.Status != 0 {
		m.usage.Refused++
		w.WriteHeader(refusal.Status)
		answer = fmt.Appendf(nil, "<Error><Code>%s</Code></Error>", refusal.Code)
	}
	_, _ = w.Write(answer) // the client reports a broken connection
}

func (m *Mock) answer(r *http.Request, body []byte) (answer []byte, _ Refusal) {
	if m.Google {
		r.Header.Set("Accept-Encoding", r.Header.Get("Accept-Encoding")+",gzip(gfe)")
		if r.URL.Query().Has("x-id") || strings.Contains(r.Header.Get("Authorization"), "checksum") {
			return nil, Refusal{http.StatusBadRequest, "InvalidArgument"}
		}
		r.Header.Del("If-None-Match")
	}
	if !signed(r) {
		return nil, Refusal{http.StatusForbidden, "SignatureDoesNotMatch"}
	}
	key := strings.TrimPrefix(r.URL.Path, "/")
	bucket, inHost := strings.CutSuffix(r.Host, "."+m.Domain)
	if !inHost {
		bucket, key, _ = strings.Cut(key, "/")
		if m.Path.Status != 0 {
			return nil, m.Path
		}
	}
	old, exists := m.objects[key]
	switch {
	case bucket == "":
		return []byte("<ListAllMyBucketsResult><Buckets/></ListAllMyBucketsResult>"), Refusal{}
	case bucket != m.Bucket:
		return nil, Refusal{http.StatusNotFound, "NoSuchBucket"}
	case r.URL.Query().Has("encryption"):
		return m.defaultEncryption()
	case r.Method == http.MethodPut:
		return nil, m.put(r, key, body)
	case r.Method == http.MethodDelete:
		if m.Delete.Status == 0 {
			m.usage.Deletes++
			delete(m.objects, key)
		}
		return nil, m.Delete
	case r.Method != http.MethodGet || (key == "" && r.URL.Query().Get("list-type") != "2"):
		return nil, Refusal{http.StatusNotImplemented, "NotImplemented"}
	case key == "":
		return m.list(r)
	case !exists:
		return nil, Refusal{http.StatusNotFound, "NoSuchKey"}
	}
	return old, Refusal{}
}

func (m *Mock) put(r *http.Request, key string, body []byte) Refusal {
	sum, given := md5.Sum(body), r.Header.Get("Content-MD5")
	_, exists := m.objects[key]
	conditional := r.Header.Get("If-None-Match") == "*"
	asked, used := m.encryptionOf(r)
	switch {
	case given == "" && m.NeedsMD5:
		return Refusal{http.StatusBadRequest, "InvalidRequest"}
	case given != "" && given != base64.StdEncoding.EncodeToString(sum[:]):
		return Refusal{http.StatusBadRequest, "BadDigest"}
	case m.NeedsCondition && !conditional:
		return Refusal{http.StatusForbidden, "AccessDenied"}
	case m.AllowsEncryption != nil && !m.AllowsEncryption(asked):
		return Refusal{http.StatusForbidden, "AccessDenied"}
	case used.Key != "" && m.KMS.Status != 0:
		return m.KMS
	case exists && m.Overwrite.Status != 0:
		return m.Overwrite
	case exists && conditional:
		return Refusal{http.StatusPreconditionFailed, "PreconditionFailed"}
	}
	if m.objects == nil {
		m.objects = map[string][]byte{}
	}
	if m.encrypted == nil {
		m.encrypted = map[Encryption]int{}
	}
	m.encrypted[used]++
	m.usage.Puts++
	m.objects[key] = body
	return Refusal{}
}

// list answers with at most 1,000 keys.
func (m *Mock) list(r *http.Request) ([]byte, Refusal) {
	type object struct {
		Key, ETag string
		Size      int
	}
	var page struct {
		XMLName               xml.Name `xml:"ListBucketResult"`
		IsTruncated           bool
		NextContinuationToken string `xml:",omitempty"`
		Contents              []object
		CommonPrefixes        []struct{ Prefix string }
	}
	q := r.URL.Query()
	prefix, after := q.Get("prefix"), max(q.Get("start-after"), q.Get("continuation-token"))
	for _, key := range slices.Sorted(maps.Keys(m.objects)) {
		rest, ok := strings.CutPrefix(key, prefix)
		if !ok || key <= after {
			continue
		}
		if len(page.Contents) == 1000 {
			page.IsTruncated, page.NextContinuationToken = true, page.Contents[len(page.Contents)-1].Key
			break
		}
		if dir, _, below := strings.Cut(rest, "/"); below && q.Has("delimiter") {
			page.CommonPrefixes = slices.Compact(append(page.CommonPrefixes, struct{ Prefix string }{prefix + dir + "/"}))
		} else {
			page.Contents = append(page.Contents, object{key, fmt.Sprintf(`"%x"`, md5.Sum(m.objects[key])), len(m.objects[key])})
		}
	}
	m.usage.Listed += len(page.Contents)
	answer, err := xml.Marshal(page)
	if err != nil {
		return nil, Refusal{http.StatusInternalServerError, "InternalError"}
	}
	return answer, Refusal{}
}

// signed reports whether a request has the signature that follows from the headers that it names as signed.
func signed(r *http.Request) bool {
	given := r.Header.Get("Authorization")
	_, names, _ := strings.Cut(given, "SignedHeaders=")
	names, _, _ = strings.Cut(names, ",")
	scope := strings.Split(given, "/") // key, day, region, ...
	at, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
	if err != nil || len(scope) < 3 {
		return false
	}
	again := r.Clone(r.Context())
	maps.DeleteFunc(again.Header, func(name string, _ []string) bool {
		return !slices.Contains(strings.Split(names, ";"), strings.ToLower(name))
	})
	err = v4.NewSigner().SignHTTP(r.Context(), aws.Credentials{AccessKeyID: accessKey, SecretAccessKey: secretKey}, again,
		r.Header.Get("X-Amz-Content-Sha256"), "s3", scope[2], at, func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true })
	return err == nil && again.Header.Get("Authorization") == given
}
