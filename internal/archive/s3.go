package archive

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// s3Store is a store in a bucket.
type s3Store struct {
	*bucket
	root string
}

// prefix returns what each key begins with.
func (s *s3Store) prefix(c *connection) string { return c.base + s.root + "/" }

func (s *s3Store) list(ctx context.Context, after string) (map[string]entry, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	request := &s3.ListObjectsV2Input{Bucket: &s.name, Prefix: new(s.prefix(c))}
	if after != "" {
		request.StartAfter = new(s.prefix(c) + after)
	}
	return listPages(ctx, c, request)
}

func (s *s3Store) entries(ctx context.Context, dir string) (map[string]entry, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	return listPages(ctx, c, &s3.ListObjectsV2Input{Bucket: &s.name, Prefix: new(s.prefix(c) + dir), Delimiter: new("/")})
}

func (s *s3Store) beside(root string) store { return &s3Store{s.bucket, root} }

// listPages returns the objects and folders of a listing, without its prefix.
func listPages(ctx context.Context, c *connection, request *s3.ListObjectsV2Input) (map[string]entry, error) {
	entries := map[string]entry{}
	for pages := s3.NewListObjectsV2Paginator(c, request); pages.HasMorePages(); {
		limited, cancel := within(ctx, 0)
		page, err := pages.NextPage(limited)
		cancel()
		if err != nil {
			return nil, withRemedy(err)
		}
		for _, o := range page.Contents {
			if key := aws.ToString(o.Key); !strings.HasSuffix(key, "/") { // some tools make objects for folders
				entries[strings.TrimPrefix(key, *request.Prefix)] = entry{aws.ToInt64(o.Size), aws.ToString(o.ETag) + string(o.StorageClass)}
			}
		}
		for _, dir := range page.CommonPrefixes {
			entries[strings.TrimPrefix(aws.ToString(dir.Prefix), *request.Prefix)] = entry{}
		}
	}
	return entries, nil
}

func (s *s3Store) get(ctx context.Context, key string) ([]byte, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	o, err := c.GetObject(ctx, &s3.GetObjectInput{Bucket: &s.name, Key: new(s.prefix(c) + key)})
	if err != nil {
		return nil, withRemedy(err)
	}
	defer o.Body.Close()
	data, err := io.ReadAll(o.Body)
	return data, withRemedy(err)
}

func (s *s3Store) put(ctx context.Context, key string, data []byte) error {
	c, err := s.connect(ctx)
	if err != nil {
		return err
	}
	return writeError(s.writeEncrypted(ctx, c, func(e encryption) error {
		// A bucket policy forbids overwrites by denying each PUT without If-None-Match. Other servers refuse that header.
		conditional := s.conditional.Load()
		err := s.send(ctx, c, key, data, conditional, e)
		if conditional || errorCode(err) != codeAccessDenied {
			return err
		}
		if again := s.send(ctx, c, key, data, true, e); passedPolicy(again) {
			s.conditional.Store(true)
			return again
		}
		return err
	}))
}

func (s *s3Store) send(ctx context.Context, c *connection, key string, data []byte, conditional bool, e encryption) error {
	sum := md5.Sum(data)
	request := &s3.PutObjectInput{
		Bucket: &s.name, Key: new(s.prefix(c) + key), Body: bytes.NewReader(data), ContentMD5: new(base64.StdEncoding.EncodeToString(sum[:])),
	}
	if conditional {
		request.IfNoneMatch = new("*")
	}
	e.addTo(request)
	_, err := c.PutObject(ctx, request)
	return err
}

const codeAccessDenied = "AccessDenied"

// passedPolicy reports whether the result of a PUT shows that the bucket's policy allows its headers.
func passedPolicy(err error) bool { return err == nil || errorCode(err) == "PreconditionFailed" }

// httpStatus returns 0 if the server has not answered.
func httpStatus(err error) int {
	if answer, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		return answer.HTTPStatusCode()
	}
	return 0
}

func errorCode(err error) string {
	if answer, ok := errors.AsType[smithy.APIError](err); ok {
		return answer.ErrorCode()
	}
	return ""
}

func (s *s3Store) remove(ctx context.Context, key string) error {
	c, err := s.connect(ctx)
	if err != nil {
		return err
	}
	_, err = c.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &s.name, Key: new(s.prefix(c) + key)})
	return ignoreMissing(writeError(err))
}

// withRemedy adds to an error of the SDK what the operator can do.
func withRemedy(err error) error {
	if err == nil {
		return nil
	}
	answer, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return fmt.Errorf(
			"%w; check the network, the endpoint (AWS_ENDPOINT_URL) and the credentials (AWS_ACCESS_KEY_ID, AWS_PROFILE, or a role)", err,
		)
	}
	remedy := "check the server"
	switch answer.ErrorCode() {
	case "NoSuchKey":
		return fs.ErrNotExist
	case "NoSuchBucket":
		remedy = "create the bucket, or correct its name"
	case "PermanentRedirect", "AuthorizationHeaderMalformed":
		remedy = "set AWS_REGION to the region of the bucket"
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken":
		remedy = "correct the credentials"
	case "RequestTimeTooSkewed":
		remedy = "set this machine's clock"
	case "InvalidObjectState":
		return errCold
	case "SecondLevelDomainForbidden", "PathStyleDomainForbidden":
		remedy = "the server needs the bucket in the host name; add ?addressing=virtual to the archive's URL"
	case codeAccessDenied, "KMS.AccessDeniedException":
		remedy = "readers need s3:ListBucket and s3:GetObject, agents also s3:PutObject; " +
			"if the bucket uses a KMS key, readers need kms:Decrypt on it, agents also kms:GenerateDataKey"
	case "KMS.DisabledException", "KMS.NotFoundException", "KMS.KMSInvalidStateException":
		remedy = "check that the KMS key exists and is enabled, in the region of the bucket"
	}
	return fmt.Errorf("%w; %s", err, remedy)
}

// writeError is like withRemedy for a request that changes an object. Services refuse to change a protected object with
// many error codes, but with few statuses.
func writeError(err error) error {
	switch httpStatus(err) {
	case http.StatusBadRequest, http.StatusForbidden, http.StatusMethodNotAllowed, http.StatusConflict, http.StatusPreconditionFailed:
		return deniedError{withRemedy(err)}
	}
	return withRemedy(err)
}
