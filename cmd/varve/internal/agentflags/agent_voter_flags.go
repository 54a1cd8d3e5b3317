package agentflags

import (
	"errors"
	"fmt"
	"regexp"

	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/kubernetes/votersecrets"
	"github.com/varve-net/varve/internal/x/awsconfig"
)

// voterSecretsDir is where the chart mounts a folder in memory.
const voterSecretsDir = "/var/run/secrets/varve-voter"

// labelSyntax matches KEY or KEY=VALUE.
const labelSyntax = `([a-z0-9][-a-z0-9.]*/)?[0-9A-Za-z]([-\w.]*[0-9A-Za-z])?(=[-\w.]*)?`

// voterFlags say which nodes of Kubernetes may vote, and which Secrets only these read.
type voterFlags struct {
	label           string
	awsSecret       string
	jetStreamSecret string
}

func (v *voterFlags) check(kube bool) error {
	if !kube && *v != (voterFlags{}) {
		return errors.New("k8s-voter-label, k8s-aws-secret, k8s-jetstream-secret: work only with --kubernetes")
	}
	if v.label != "" && !regexp.MustCompile("^"+labelSyntax+"$").MatchString(v.label) {
		return fmt.Errorf("k8s-voter-label: %q; give one label, KEY or KEY=VALUE", v.label)
	}
	return nil
}

// secrets makes the agent take its credentials from the Secrets.
func (v *voterFlags) secrets(client *kubernetes.Client, cfg *agent.Config) *votersecrets.Secrets {
	s := &votersecrets.Secrets{Source: client, AWS: v.awsSecret, JetStream: v.jetStreamSecret, Dir: voterSecretsDir}
	awsconfig.BeforeLoad(s.PrepareAWS)
	if s.JetStream != "" && cfg.JetStreamCredentials == "" {
		cfg.JetStreamCredentials = s.JetStreamDir()
	}
	return s
}
