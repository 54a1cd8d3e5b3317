// Package tests3 has S3 servers for tests: that of rclone, which `make test` installs, and a mock with the rules of
// other services.
package tests3

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/netns"
)

// Bucket is the only bucket of a server.
const Bucket = "audit"

const accessKey, secretKey = "test", "test-secret"

// Env returns the variables with which the AWS SDK uses a server, and nothing of the machine.
func Env(endpoint string) map[string]string {
	return map[string]string{
		"AWS_ENDPOINT_URL": endpoint, "AWS_ENDPOINT_URL_S3": endpoint, "AWS_ACCESS_KEY_ID": accessKey, "AWS_SECRET_ACCESS_KEY": secretKey,
		"AWS_EC2_METADATA_DISABLED": "true", "AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
		"AWS_PROFILE": "", "AWS_REGION": "", "AWS_SESSION_TOKEN": "", "AWS_CA_BUNDLE": "", "NO_PROXY": "*",
	}
}

// Start runs a server until the test ends, in a namespace or, with nil, in that of the test. It returns
// the folder with the objects of [Bucket]. The server reads each folder in it only once.
func Start(t testing.TB, ns *netns.NS, address string) (objects string) {
	t.Helper()
	rclone, err := exec.LookPath("rclone")
	if err != nil {
		t.Fatalf("%v; `make test` installs it below .bin", err)
	}
	dir := t.TempDir()
	objects = filepath.Join(dir, "buckets", Bucket)
	if err := os.MkdirAll(objects, 0o750); err != nil {
		t.Fatal(err)
	}
	do := func(f func() error) error { return f() }
	if ns != nil {
		do = ns.Do
	}
	server := exec.CommandContext(t.Context(), rclone, "serve", "s3",
		filepath.Dir(objects), "--addr", address, "--auth-key", accessKey+","+secretKey,
		"--config", os.DevNull, "--cache-dir", filepath.Join(dir, "cache"))
	var said strings.Builder
	server.Stderr = &said
	if err := do(server.Start); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Wait(); t.Failed() {
			t.Logf("the S3 server (%v):\n%s", err, &said)
		}
	})
	testwait.Within(t, 2*time.Minute, "the S3 server", func(ctx context.Context) error {
		return do(func() error {
			c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil {
				return err
			}
			return c.Close()
		})
	})
	return objects
}
