package awsconfig

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestKeysFollowTheirFile(t *testing.T) {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	path := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", path)
	config, err := Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const half = "[default]\naws_secret_access_key = hunter2\n"
	for _, step := range []struct {
		text, want string
		refused    bool
	}{
		{half + "aws_access_key_id = ONE\n", "ONE", false},
		{"", "ONE", true},
		{half, "ONE", true},
		{half + "aws_access_key_id = TWO\n", "TWO", false},
	} {
		if err := os.WriteFile(path, []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := config.SDK.Credentials.Retrieve(t.Context())
		if err != nil || got.AccessKeyID != step.want {
			t.Errorf("%q: key %q, %v; want %s", step.text, got.AccessKeyID, err, step.want)
		}
		err = config.Err()
		if (err != nil) != step.refused || (err != nil && strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%q is reported as: %v", step.text, err)
		}
	}
}
