//go:build linux && !unit

package archive

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/testkit/tests3"
)

const testKey = "arn:aws:kms:eu-west-1:111122223333:key/audit"

var (
	sseS3         = tests3.Encryption{Algorithm: "AES256"}
	sseManagedKey = tests3.Encryption{Algorithm: "aws:kms", Key: tests3.ManagedKey}
	sseOwnKey     = tests3.Encryption{Algorithm: "aws:kms", Key: testKey}
	sseOtherKey   = tests3.Encryption{Algorithm: "aws:kms", Key: "alias/other"}
	sseTwoLayers  = tests3.Encryption{Algorithm: "aws:kms:dsse", Key: testKey}
)

// These are bucket policies.

func needsHeader(e tests3.Encryption) bool { return e.Algorithm != "" }
func needsAES(e tests3.Encryption) bool    { return e == sseS3 }
func needsKMS(e tests3.Encryption) bool    { return e.Algorithm == "aws:kms" }
func needsOwnKey(e tests3.Encryption) bool { return e == sseOwnKey }

func wantEncryption(t *testing.T, m *tests3.Mock, want tests3.Encryption) {
	t.Helper()
	if got := m.Encrypted(); len(got) != 1 || got[want] == 0 {
		t.Errorf("the objects have the encryptions %v, want only %v", got, want)
	}
}

func TestBucketsThatDemandEncryption(t *testing.T) {
	useEndpoint(t)
	for name, c := range map[string]struct {
		rules tests3.Rules
		query string
		want  tests3.Encryption
	}{
		"no policy":              {tests3.Rules{Default: sseOwnKey, ReadDefault: accessDenied}, "", sseOwnKey},
		"no default":             {tests3.Rules{AllowsEncryption: needsHeader}, "", sseS3},
		"AES256":                 {tests3.Rules{AllowsEncryption: needsAES, Default: sseS3}, "", sseS3},
		"KMS, not by default":    {tests3.Rules{AllowsEncryption: needsKMS, Default: sseS3}, "", sseManagedKey},
		"any header, and a key":  {tests3.Rules{AllowsEncryption: needsHeader, Default: sseOwnKey}, "", sseOwnKey},
		"KMS, and a default key": {tests3.Rules{AllowsEncryption: needsKMS, Default: sseOwnKey}, "", sseOwnKey},
		"the default key":        {tests3.Rules{AllowsEncryption: needsOwnKey, Default: sseOwnKey}, "", sseOwnKey},
		"two layers":             {tests3.Rules{AllowsEncryption: needsHeader, Default: sseTwoLayers}, "", sseTwoLayers},
		"also If-None-Match":     {tests3.Rules{AllowsEncryption: needsKMS, Default: sseS3, NeedsCondition: true}, "", sseManagedKey},
		"a key in the URL":       {tests3.Rules{Default: sseOtherKey}, "?addressing=path&kms-key=" + testKey, sseOwnKey},
		"a key, but no right":    {tests3.Rules{AllowsEncryption: needsOwnKey, ReadDefault: accessDenied}, "?kms-key=" + testKey, sseOwnKey},
		"a key, and two layers":  {tests3.Rules{Default: sseTwoLayers}, "?kms-key=" + testKey, sseTwoLayers},
	} {
		t.Run(name, func(t *testing.T) {
			m := &tests3.Mock{Bucket: "audit", Rules: c.rules}
			a := onMock(t, "s3://audit/log"+c.query, m, false)
			n := newNode(t).mustWrite(a)
			m.Usage()
			must(t, a.put(t.Context(), "next", nil))
			if u := m.Usage(); u.Refused > 0 {
				t.Errorf("the writer has not kept the headers: %+v", u)
			}
			n.isIn(a)

			// Each of these begins without knowing the bucket. The kit writes flows and Parquet tables.
			_, err := onMock(t, "s3://audit/first"+c.query, m, false).createFirst(t.Context(), "plan", []byte("plan"))
			must(t, err)
			newTableKit(t, onMock(t, "s3://audit/tables"+c.query, m, false)).lateNode()
			wantEncryption(t, m, c.want)
		})
	}
}

func TestErrorsOfEncryptionNameTheRemedy(t *testing.T) {
	useEndpoint(t)
	disabled, busy := tests3.Refusal{Status: 400, Code: "KMS.DisabledException"}, tests3.Refusal{Status: 503, Code: "SlowDown"}
	t.Setenv("AWS_MAX_ATTEMPTS", "1")
	for name, c := range map[string]struct {
		rules  tests3.Rules
		remedy string
	}{
		"a hidden default":    {tests3.Rules{AllowsEncryption: needsHeader, ReadDefault: accessDenied}, "s3:GetEncryptionConfiguration"},
		"a busy server":       {tests3.Rules{AllowsEncryption: needsHeader, Default: sseOwnKey, ReadDefault: busy}, "SlowDown"},
		"no right to the key": {tests3.Rules{AllowsEncryption: needsHeader, Default: sseOwnKey, KMS: accessDenied}, "kms:GenerateDataKey"},
		"a disabled key":      {tests3.Rules{Default: sseOwnKey, KMS: disabled}, "KMS key exists and is enabled"},
		"another key":         {tests3.Rules{AllowsEncryption: needsOwnKey, Default: sseOtherKey}, "?kms-key="},
		"less than default":   {tests3.Rules{AllowsEncryption: needsAES, Default: sseOwnKey}, testKey},
	} {
		t.Run(name, func(t *testing.T) {
			m := &tests3.Mock{Bucket: "audit", Rules: c.rules}
			err := onMock(t, "s3://audit/prod", m, false).put(t.Context(), "object", nil)
			says(t, err, c.remedy)
			if want := c.rules.ReadDefault != busy; denied(err) != want {
				t.Errorf("the error counts as a refusal: %t, want %t", !want, want)
			}
			if got := m.Encrypted(); len(got) > 0 {
				t.Errorf("objects were written with %v", got)
			}
		})
	}
}

func TestEncryptionFollowsTheBucket(t *testing.T) {
	useEndpoint(t)
	synctest.Test(t, func(t *testing.T) {
		m := &tests3.Mock{Bucket: "audit"}
		a := onMock(t, "s3://audit/prod", m, false)
		for _, step := range []struct {
			rules tests3.Rules
			after time.Duration
			want  tests3.Encryption
		}{
			{tests3.Rules{Default: sseS3}, 0, sseS3},
			{tests3.Rules{Default: sseS3, AllowsEncryption: needsHeader}, 0, sseS3},
			{tests3.Rules{Default: sseOtherKey, AllowsEncryption: needsHeader}, time.Minute, sseOtherKey},
			{tests3.Rules{Default: sseOwnKey, AllowsEncryption: needsOwnKey}, 0, sseOwnKey},
			{tests3.Rules{Default: sseOtherKey, ReadDefault: accessDenied}, time.Minute, sseOtherKey},
		} {
			m.Rules = step.rules
			time.Sleep(step.after)
			must(t, a.put(t.Context(), "object", nil))
			wantEncryption(t, m, step.want)
		}
	})
}
