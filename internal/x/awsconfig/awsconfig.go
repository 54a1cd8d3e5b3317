// Package awsconfig loads the settings of the AWS SDK so that new keys need no restart. The SDK reads its files only once.
package awsconfig

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go/logging"

	"github.com/varve-net/varve/internal/x/reload"
)

// Config has credentials and a CA bundle that follow their files. Endpoint and region never change.
type Config struct {
	SDK    aws.Config
	newest *reload.Value[aws.Config]
}

var prepare atomic.Pointer[func(context.Context) error]

// BeforeLoad sets a function that completes the environment before each Load. Like the environment, it belongs to the
// whole process. While it fails, Load fails, since the SDK would take the machine's role.
func BeforeLoad(fn func(context.Context) error) { prepare.Store(&fn) }

// Load finds the settings like all programs with the SDK. The result outlives ctx.
func Load(ctx context.Context) (*Config, error) {
	fn := prepare.Load()
	if fn != nil {
		if err := (*fn)(ctx); err != nil {
			return nil, err
		}
	}
	ctx = context.WithoutCancel(ctx)
	keys := cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename())
	settings := cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename())
	bundle := os.Getenv("AWS_CA_BUNDLE")
	hadCredentials := false
	load := func() (aws.Config, error) {
		// Without this option, the SDK leaves the HTTP client to its own service clients.
		client := config.WithHTTPClient(awshttp.NewBuildableClient())
		sdk, err := config.LoadDefaultConfig(ctx, client, config.WithLogger(logging.Nop{}))
		if err != nil {
			return sdk, err
		}
		// With an empty file, the SDK would silently change to the machine's role.
		if hadCredentials && !profileHasCredentials(sdk) {
			return sdk, fmt.Errorf("the AWS profile in %s and %s has no credentials any more; if that is intended, restart varve", keys, settings)
		}
		hadCredentials = profileHasCredentials(sdk)
		return sdk, nil
	}
	newest := &reload.Value[aws.Config]{Paths: []string{keys, settings, bundle}, Load: load}
	sdk, err := newest.Get()
	if err != nil {
		return nil, err
	}
	sdk.Credentials = delegate{newest}
	if bundle != "" {
		sdk.HTTPClient = delegate{newest}
	}
	return &Config{SDK: sdk, newest: newest}, nil
}

// Err returns an error while the files are bad, and older credentials are in use.
func (c *Config) Err() error { return c.newest.Err() }

func profileHasCredentials(sdk aws.Config) bool {
	for _, source := range sdk.ConfigSources {
		if p, ok := source.(config.SharedConfig); ok {
			return p.Credentials.HasKeys() || cmp.Or(p.RoleARN, p.CredentialProcess, p.SSORoleName) != ""
		}
	}
	return false
}

// delegate passes each call to the newest good settings.
type delegate struct{ newest *reload.Value[aws.Config] }

// Retrieve implements [aws.CredentialsProvider].
func (d delegate) Retrieve(ctx context.Context) (aws.Credentials, error) {
	sdk, err := d.newest.Get()
	if err != nil {
		return aws.Credentials{}, err
	}
	return sdk.Credentials.Retrieve(ctx)
}

// Do implements [aws.HTTPClient].
func (d delegate) Do(r *http.Request) (*http.Response, error) {
	sdk, err := d.newest.Get()
	if err != nil {
		return nil, err
	}
	return sdk.HTTPClient.Do(r)
}
