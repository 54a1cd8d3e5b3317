package tests3

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
)

// ManagedKey is the key of KMS that S3 uses if a request asks for KMS and names no key. It does so also if the bucket has a default key.
const ManagedKey = "aws/s3"

// Encryption is a server-side encryption: the values of x-amz-server-side-encryption and of the header with the key.
type Encryption struct{ Algorithm, Key string }

// Encrypted returns how many objects the server has written with each encryption since the last call.
func (m *Mock) Encrypted() (counts map[Encryption]int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	counts, m.encrypted = m.encrypted, nil
	return counts
}

// encryptionOf returns the encryption that a PUT asks for, and the one that its object gets.
func (m *Mock) encryptionOf(r *http.Request) (asked, used Encryption) {
	asked = Encryption{r.Header.Get("X-Amz-Server-Side-Encryption"), r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id")}
	used = cmp.Or(asked, m.Default)
	if strings.HasPrefix(used.Algorithm, "aws:kms") {
		used.Key = cmp.Or(used.Key, ManagedKey)
	}
	return asked, used
}

// defaultEncryption answers GetBucketEncryption.
func (m *Mock) defaultEncryption() ([]byte, Refusal) {
	if m.ReadDefault.Status != 0 {
		return nil, m.ReadDefault
	}
	if m.Default.Algorithm == "" {
		return nil, Refusal{http.StatusNotFound, "ServerSideEncryptionConfigurationNotFoundError"}
	}
	const answer = `<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>
<SSEAlgorithm>%s</SSEAlgorithm><KMSMasterKeyID>%s</KMSMasterKeyID>
</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>`
	return fmt.Appendf(nil, answer, m.Default.Algorithm, m.Default.Key), Refusal{}
}
