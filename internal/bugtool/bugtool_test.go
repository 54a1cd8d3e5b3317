package bugtool

import (
	"strings"
	"testing"
)

// Each command must have its own file, with a name that is safe in shells and file systems.
func TestFileNames(t *testing.T) {
	seen := map[string]bool{}
	for _, c := range commands {
		name := fileName(c)
		if seen[name] || strings.ContainsAny(name, " /^*|\\") {
			t.Errorf("%v is packed as %q", c, name)
		}
		seen[name] = true
	}
}

func TestSecretsAreRemoved(t *testing.T) {
	text := `level=info msg=joining token=varve1.abcdef.ghi other=kept
ExecStart=varve agent --join 10.0.0.1 --token varve1.xyz --node-name one
Authorization: Bearer eyJhbGci
{"password": "hunter2", "user": "anna"}
-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2Vw
-----END PRIVATE KEY-----
varve agent --jetstream nats://bob:letmein@nats.example:4222
3+ rfc4106(gcm(aes)) 41049390e1e2b5d6543901daab6435f4042155fe 128`
	got := string(redact([]byte(text)))
	for _, secret := range []string{"abcdef", "xyz", "hunter2", "eyJhbGci", "MC4CAQ", "4104939", "letmein"} {
		if strings.Contains(got, secret) {
			t.Errorf("%q is still there:\n%s", secret, got)
		}
	}
	for _, kept := range []string{"other=kept", "--node-name one", "anna", " 128", "nats.example:4222"} {
		if !strings.Contains(got, kept) {
			t.Errorf("%q is gone:\n%s", kept, got)
		}
	}
}
