package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/varve-net/varve/internal/x/awsconfig"
)

// Values of the parameter addressing, which says where a request has the name of the bucket.
const (
	addressingAuto    = "auto"
	addressingVirtual = "virtual" // in the host name
	addressingPath    = "path"
)

// bucket is an S3 bucket. It finds endpoint, region and credentials like all programs with the AWS SDK.
type bucket struct {
	name, addressing string
	given            string                     // the prefix as the URL has it: empty, or with a final slash
	http             aws.HTTPClient             // nil: that of the SDK
	connection       atomic.Pointer[connection] // nil until the server has answered
	conditional      atomic.Bool                // the bucket's policy demands If-None-Match

	kmsKey string                           // from the URL; empty: the bucket decides
	chosen atomic.Pointer[chosenEncryption] // nil until a PUT has needed headers for encryption
}

// kmsKeyForm matches the ID, the alias or the ARN of a KMS key.
var kmsKeyForm = regexp.MustCompile(`^[\w:/-]+$`)

// setParameters takes the query of the archive's URL. The error does not repeat it, because it may have credentials.
func (s *bucket) setParameters(query string) error {
	for parameter := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(parameter, "=")
		switch {
		case name == "addressing" && slices.Contains([]string{addressingAuto, addressingVirtual, addressingPath}, value):
			s.addressing = value
		case name == "kms-key" && kmsKeyForm.MatchString(value):
			s.kmsKey = value
		default:
			return errors.New("the only parameters are addressing=auto, virtual or path, and kms-key=ARN; " +
				"endpoint and credentials come from the environment, such as AWS_ENDPOINT_URL")
		}
	}
	return nil
}

// connection is a client that reaches the bucket, and the prefix of the archive's folders there.
type connection struct {
	*s3.Client
	base   string
	config *awsconfig.Config
}

// CredentialsErr returns an error while the files of the AWS SDK are bad, so that older credentials are in use.
func (a *Archive) CredentialsErr() error {
	s, ok := a.store.(*s3Store)
	if !ok {
		return nil
	}
	c := s.connection.Load()
	if c == nil {
		return nil
	}
	return c.config.Err()
}

func (s *bucket) connect(ctx context.Context) (*connection, error) {
	if c := s.connection.Load(); c != nil {
		return c, nil
	}
	config, err := awsconfig.Load(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w; correct the AWS settings in the environment or in ~/.aws", err)
	}
	c := s3.NewFromConfig(config.SDK, func(o *s3.Options) {
		// Many servers do not know the newer checksums. Content-MD5 and the CRC in the key protect the data.
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
		o.UsePathStyle = s.addressing == addressingPath
		if s.http != nil {
			o.HTTPClient = s.http
		}
		if o.BaseEndpoint == nil {
			return
		}
		o.BaseEndpoint = new(extraSlashes.ReplaceAllString(*o.BaseEndpoint, "$1$2"))
		o.HTTPSignerV4 = portableSigner{o.HTTPSignerV4}
		if o.Region == "" { // servers other than those of AWS seldom have regions
			o.Region = "us-east-1"
		}
	})
	if c.Options().Region == "" {
		return nil, errors.New("the region is missing; set AWS_REGION, or AWS_ENDPOINT_URL for a server other than AWS")
	}
	if endpoint := c.Options().BaseEndpoint; s.addressing == addressingAuto && endpoint != nil && !hasIPAddress(*endpoint) {
		c, err = s.chooseAddressing(ctx, c)
		if err != nil {
			return nil, err
		}
	}
	base, err := s.findBase(ctx, c)
	if err != nil {
		return nil, err
	}
	s.connection.CompareAndSwap(nil, &connection{c, base, config})
	return s.connection.Load(), nil
}

// extraSlashes matches the final slashes of a URL, and the doubled ones in its path. The groups have what stays.
var extraSlashes = regexp.MustCompile(`([^:/])/+$|([^:/]/)/+`)

// hasIPAddress reports whether the host of a URL is an IP address. Then the SDK puts the bucket into the path.
func hasIPAddress(endpoint string) bool {
	u, err := url.Parse(endpoint)
	if err == nil {
		_, err = netip.ParseAddr(u.Hostname())
	}
	return err == nil
}

// hostNameTimeout is how long the first request to a bucket's host name may take. A DNS server may not answer for it.
const hostNameTimeout = 2 * time.Second

// chooseAddressing returns the client with the SDK's choice if the bucket answers it. Else it returns one that puts
// the bucket into the path: many servers have no DNS name for each bucket.
func (s *bucket) chooseAddressing(ctx context.Context, standard *s3.Client) (*s3.Client, error) {
	ctx, cancel := within(ctx, 0)
	defer cancel()
	quick, cancel := context.WithTimeout(ctx, hostNameTimeout)
	defer cancel()
	first := s.probe(quick, standard)
	if first == nil {
		return standard, nil
	}
	slow := quick.Err() != nil
	inPath := s3.New(standard.Options(), func(o *s3.Options) { o.UsePathStyle = true })
	second := s.probe(ctx, inPath)
	if second == nil {
		return inPath, nil
	}
	if slow {
		first = s.probe(ctx, standard)
		if first == nil {
			return standard, nil
		}
	}
	return nil, fmt.Errorf("with addressing=%s: %w; with addressing=%s: %w", addressingPath, second, addressingVirtual, first)
}

// probe returns nil if a client can list the bucket.
func (s *bucket) probe(ctx context.Context, c *s3.Client) error {
	request := &s3.ListObjectsV2Input{Prefix: new(s.plain() + root + "/"), MaxKeys: new(int32(1))}
	_, err := s.listPage(ctx, c, request, func(o *s3.Options) { o.Retryer = aws.NopRetryer{} })
	return err
}

// listPage returns one page of a listing. A server that does not find the bucket's name in the request lists its
// buckets instead. The SDK takes that answer for an empty bucket; here it is an error.
func (s *bucket) listPage(
	ctx context.Context, c *s3.Client, request *s3.ListObjectsV2Input, options ...func(*s3.Options),
) (*s3.ListObjectsV2Output, error) {
	ctx, cancel := within(ctx, 0)
	defer cancel()
	var body bytes.Buffer
	request.Bucket = &s.name
	page, err := c.ListObjectsV2(ctx, request, append(options, func(o *s3.Options) {
		o.HTTPClient = smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
			answer, err := c.Options().HTTPClient.Do(r)
			if err == nil {
				answer.Body = struct {
					io.Reader
					io.Closer
				}{io.TeeReader(answer.Body, &body), answer.Body}
			}
			return answer, err
		})
	})...)
	if (err == nil && !bytes.Contains(body.Bytes(), []byte("ListBucketResult"))) || errorCode(err) == "NoSuchKey" {
		return nil, errors.New("the answer is not a listing of the bucket; check the endpoint (AWS_ENDPOINT_URL), which must not name the bucket")
	}
	return page, withRemedy(err)
}

// portableSigner signs a request so that servers other than those of AWS accept it. Google changes Accept-Encoding
// before it checks the signature (aws-sdk-go-v2 issue 1816). Several servers refuse the SDK's parameter x-id.
type portableSigner struct{ s3.HTTPSignerV4 }

func (p portableSigner) SignHTTP(ctx context.Context, credentials aws.Credentials, r *http.Request, payloadHash, service, region string,
	at time.Time, options ...func(*v4.SignerOptions),
) error {
	query := r.URL.Query()
	query.Del("x-id")
	r.URL.RawQuery = query.Encode()
	r.Header.Del("Accept-Encoding")
	defer r.Header.Set("Accept-Encoding", "identity")
	return p.HTTPSignerV4.SignHTTP(ctx, credentials, r, payloadHash, service, region, at, options...)
}
