package kubernetes

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/varve-net/varve/internal/kit/apiroute"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/x/awsconfig"
)

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	a.apiServerGiven = flags.Changed("kube-apiserver")
	return cmp.Or(a.checkSwitches(c, flags), a.voters.check(c.Kubernetes), a.fillVIPs(c, flags), a.checkTaint(c, flags))
}

func (a *agent) checkSwitches(c *node.Config, flags *pflag.FlagSet) error {
	switch {
	case c.Kubernetes:
		return nil
	case a.dropEvents:
		return errors.New("hubble-drop-events: works only with --kubernetes")
	case a.recordUsers:
		return errors.New("k8s-record-users: works only with --kubernetes")
	case flags.Changed("disable-endpoint-crd") && !a.noEndpointCRD:
		return errors.New("disable-endpoint-crd: false works only with --kubernetes")
	}
	return nil
}

// Values of --default-lb-service-ipam, the same as in Cilium.
const (
	lbIPAMPools = "lbipam"
	lbIPAMNone  = "none"
)

// vipFlags say which objects for the addresses of load balancers the agent reads from Kubernetes, and how fast.
type vipFlags struct {
	VIPSettings
	defaultIPAM string
	qps, burst  int
	apiURLs     []string
	apiHosts    []string // of apiURLs
}

func (a *agent) fillVIPs(c *node.Config, flags *pflag.FlagSet) error {
	for _, name := range []string{
		"enable-lb-ipam", "default-lb-service-ipam", "enable-l2-announcements",
		"enable-bgp-control-plane", "bgp-secrets-namespace", "k8s-client-qps", "k8s-client-burst",
		"k8s-api-server-urls",
	} {
		if !c.Kubernetes && flags.Changed(name) {
			return fmt.Errorf("%s: it works only with --kubernetes; leave it out, since the objects of `varve service apply` need no switch", name)
		}
	}
	if a.vips.qps < 0 || a.vips.burst < 0 {
		return fmt.Errorf("k8s-client-qps and k8s-client-burst: %d and %d; give positive numbers, or 0 for the default", a.vips.qps, a.vips.burst)
	}
	hosts, err := apiroute.ParseURLs(strings.Join(a.vips.apiURLs, " "))
	if err != nil {
		return fmt.Errorf("k8s-api-server-urls: %w", err)
	}
	a.vips.apiHosts = hosts
	a.vips.NeedsClass = a.vips.defaultIPAM == lbIPAMNone
	return nil
}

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
func (v *voterFlags) secrets(client *Client, c *node.Config) *VoterSecrets {
	s := &VoterSecrets{Source: client, AWS: v.awsSecret, JetStream: v.jetStreamSecret, Dir: voterSecretsDir}
	awsconfig.BeforeLoad(s.PrepareAWS)
	if s.JetStream != "" {
		c.JetStreamSecret = s.JetStreamDir()
	}
	return s
}

// isTaintKey is the schema for what checkTaint accepts.
const isTaintKey = `pattern: '^([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?[0-9A-Za-z]([-\w.]{0,61}[0-9A-Za-z])?$',
	not: {type: string, pattern: '^node(\.cloudprovider|-role)?\.kubernetes\.io/'}`

// checkTaint refuses a key that no taint can have, and those of Kubernetes' own taints.
func (a *agent) checkTaint(c *node.Config, flags *pflag.FlagSet) error {
	if !flags.Changed("agent-not-ready-taint-key") {
		return nil
	}
	if !c.Kubernetes {
		return errors.New("agent-not-ready-taint-key: works only with --kubernetes")
	}
	if len(content.IsLabelKey(a.taintKey)) > 0 {
		return fmt.Errorf("agent-not-ready-taint-key: %q; give the key of a taint without value and effect, such as example.com/not-ready",
			a.taintKey)
	}
	switch prefix, _, _ := strings.Cut(a.taintKey, "/"); prefix {
	case "node.kubernetes.io", "node.cloudprovider.kubernetes.io", "node-role.kubernetes.io":
		return fmt.Errorf("agent-not-ready-taint-key: %q is a taint of Kubernetes, which varve must not remove; choose another key", a.taintKey)
	}
	return nil
}
