package archive

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// A bucket policy may deny each PUT without the header x-amz-server-side-encryption. But that header replaces the bucket's
// default: AES256 switches KMS off, and aws:kms without a key takes AWS's key aws/s3 in place of the bucket's. So a writer
// sends the header only after a denial, and only if it knows the default.

// encryption has the headers of a PUT for server-side encryption. The zero value has none, so the bucket's default applies.
type encryption struct {
	algorithm types.ServerSideEncryption
	kmsKey    string
	bucketKey bool
}

func (e encryption) addTo(request *s3.PutObjectInput) {
	request.ServerSideEncryption = e.algorithm
	if e.kmsKey != "" {
		request.SSEKMSKeyId = &e.kmsKey
	}
	if e.bucketKey {
		request.BucketKeyEnabled = &e.bucketKey
	}
}

func (e encryption) String() string {
	if e.algorithm == "" {
		return "no header for encryption"
	}
	if e.kmsKey == "" {
		return "the encryption " + string(e.algorithm)
	}
	return fmt.Sprintf("the encryption %s and the key %s", e.algorithm, e.kmsKey)
}

// chosenEncryption is the encryption of the next PUT, and when it was compared with the bucket's default.
type chosenEncryption struct {
	encryption
	checked time.Time
}

// defaultValidFor is how long a writer that sends headers for encryption relies on the default that it has read.
const defaultValidFor = time.Minute

// writeEncrypted calls write with one encryption after the other, until the bucket's policy allows one.
func (s *bucket) writeEncrypted(ctx context.Context, c *connection, write func(encryption) error) error {
	first, err := s.currentEncryption(ctx, c)
	if err != nil {
		return err
	}
	denial := write(first)
	if errorCode(denial) != codeAccessDenied {
		return denial
	}
	choices, err := s.encryptionChoices(ctx, c)
	if err != nil {
		return err
	}
	for _, e := range choices.all {
		if e == first {
			continue
		}
		err := write(e)
		if passedPolicy(err) {
			s.chosen.Store(&chosenEncryption{e, time.Now()})
			return err
		}
		if !isRefusal(err) && httpStatus(err) != http.StatusNotImplemented {
			return err
		}
		denial = fmt.Errorf("%w; with %s: %w", denial, e, err)
	}
	if choices.hidden {
		return fmt.Errorf("%w; if the bucket's policy demands a header for encryption, agents need s3:GetEncryptionConfiguration", denial)
	}
	return fmt.Errorf("%w; if the bucket's policy demands a KMS key that is not its default, add ?kms-key=ARN to the archive's URL", denial)
}

// currentEncryption returns the encryption that a PUT tries first.
func (s *bucket) currentEncryption(ctx context.Context, c *connection) (encryption, error) {
	var last chosenEncryption
	if chosen := s.chosen.Load(); chosen != nil {
		last = *chosen
	}
	needsNoHeader := last.algorithm == "" && s.kmsKey == ""
	if needsNoHeader || time.Since(last.checked) < defaultValidFor {
		return last.encryption, nil
	}
	choices, err := s.encryptionChoices(ctx, c)
	if err != nil {
		return encryption{}, err
	}
	e := last.encryption
	if !slices.Contains(choices.all, e) {
		e = choices.all[0]
	}
	s.chosen.Store(&chosenEncryption{e, time.Now()})
	return e, nil
}

// encryptionChoices are the encryptions that a writer may use.
type encryptionChoices struct {
	all    []encryption // at least one, the preferred one first
	hidden bool         // the bucket does not tell its default
}

// encryptionChoices reads the bucket's default. No choice is weaker than that, and only the URL can give another key.
func (s *bucket) encryptionChoices(ctx context.Context, c *connection) (encryptionChoices, error) {
	usual, err := s.defaultEncryption(ctx, c)
	if err != nil && !isRefusal(err) {
		return encryptionChoices{}, err
	}
	choices := encryptionChoices{hidden: err != nil}
	switch {
	case s.kmsKey != "":
		if usual.algorithm != types.ServerSideEncryptionAwsKmsDsse {
			usual.algorithm = types.ServerSideEncryptionAwsKms
		}
		usual.kmsKey = s.kmsKey
		choices.all = []encryption{usual}
	case choices.hidden:
		choices.all = []encryption{{}}
	case usual.algorithm == "" || usual.algorithm == types.ServerSideEncryptionAes256:
		choices.all = []encryption{{}, {algorithm: types.ServerSideEncryptionAes256}, {algorithm: types.ServerSideEncryptionAwsKms}}
	default:
		choices.all = []encryption{{}, usual}
	}
	return choices, nil
}

// defaultEncryption returns the zero value if the bucket has no default, or if its server does not know such defaults.
func (s *bucket) defaultEncryption(ctx context.Context, c *connection) (encryption, error) {
	answer, err := c.GetBucketEncryption(ctx, &s3.GetBucketEncryptionInput{Bucket: &s.name})
	if slices.Contains([]int{http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented}, httpStatus(err)) {
		return encryption{}, nil
	}
	if err != nil || answer.ServerSideEncryptionConfiguration == nil {
		return encryption{}, err
	}
	for _, rule := range answer.ServerSideEncryptionConfiguration.Rules {
		if usual := rule.ApplyServerSideEncryptionByDefault; usual != nil {
			usesKMS := usual.SSEAlgorithm == types.ServerSideEncryptionAwsKms
			return encryption{usual.SSEAlgorithm, aws.ToString(usual.KMSMasterKeyID), usesKMS && aws.ToBool(rule.BucketKeyEnabled)}, nil
		}
	}
	return encryption{}, nil
}
