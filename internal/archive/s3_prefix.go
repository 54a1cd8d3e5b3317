package archive

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// names returns the parts of the prefix.
func (s *bucket) names() []string {
	return strings.FieldsFunc(s.given, func(r rune) bool { return r == '/' })
}

// plain returns the prefix with single slashes.
func (s *bucket) plain() string { return strings.TrimLeft(strings.Join(s.names(), "/")+"/", "/") }

// findBase returns the prefix of the archive's folders. For S3, "a//b" and "a/b" differ, and older versions wrote to
// the prefix as the URL had it. Here all spellings name one archive. It is the first of these that exists: the URL's own
// spelling, the one with single slashes, any other. A new archive gets single slashes.
func (s *bucket) findBase(ctx context.Context, c *s3.Client) (string, error) {
	plain := s.plain()
	if s.given != plain {
		if found, err := s.hasArchive(ctx, c, s.given); found || (err != nil && !isRefusal(err)) { // some servers allow no such key
			return s.given, err
		}
	}
	if found, err := s.hasArchive(ctx, c, plain); found || err != nil {
		return plain, err
	}
	if other, found, err := s.findSpelling(ctx, c, "", s.names(), false); found || err != nil {
		return other, err
	}
	return plain, nil
}

// findSpelling looks below dir for an archive whose prefix has these names, and a doubled slash. doubled says that dir has one.
func (s *bucket) findSpelling(
	ctx context.Context, c *s3.Client, dir string, names []string, doubled bool,
) (base string, found bool, err error) {
	if len(names) == 0 {
		if doubled {
			found, err = s.hasArchive(ctx, c, dir)
		}
		return dir, found, err
	}
	for dir += names[0] + "/"; ; dir, doubled = dir+"/", true {
		base, found, err = s.findSpelling(ctx, c, dir, names[1:], doubled)
		if found || err != nil {
			return base, found, err
		}
		// A slash sorts before letters and digits, so the first page is enough.
		page, err := s.listPage(ctx, c, &s3.ListObjectsV2Input{Prefix: &dir, Delimiter: new("/")})
		if isRefusal(err) { // the credentials may be limited to the archive's own prefix
			return "", false, nil
		}
		if err != nil || !slices.ContainsFunc(page.CommonPrefixes, func(p types.CommonPrefix) bool { return aws.ToString(p.Prefix) == dir+"/" }) {
			return "", false, err
		}
	}
}

// hasArchive reports whether there are objects of a log below a prefix, in exactly that spelling.
func (s *bucket) hasArchive(ctx context.Context, c *s3.Client, base string) (bool, error) {
	for request := (&s3.ListObjectsV2Input{Prefix: new(base + root + "/"), MaxKeys: new(int32(1))}); ; {
		page, err := s.listPage(ctx, c, request)
		if err != nil {
			return false, err
		}
		if len(page.Contents) > 0 {
			return strings.HasPrefix(aws.ToString(page.Contents[0].Key), *request.Prefix), nil
		}
		next := aws.ToString(page.NextContinuationToken) // a page may be empty although more follow
		if next == "" || next == aws.ToString(request.ContinuationToken) {
			return false, nil
		}
		request.ContinuationToken = &next
	}
}

// isRefusal reports whether a server has refused a request that would fail again.
func isRefusal(err error) bool {
	answer, ok := errors.AsType[*smithyhttp.ResponseError](err)
	return ok && errorCode(err) != "RequestTimeout" &&
		slices.Contains([]int{http.StatusBadRequest, http.StatusForbidden}, answer.HTTPStatusCode())
}
