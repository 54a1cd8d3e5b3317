package proxy

import (
	"cmp"
	"slices"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/proxy/link"
)

// Agent registers the settings of the proxies, and the secrets of HTTP rules.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    checkSettings,
		Steps:    node.Steps{Fill: a.fill, Host: a.hostParts},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	process    ProcessFlags
	dns        dns.Config // only for the flags: the proxy gets them as arguments
	secretsDir string
}

// hostParts returns the part that gives the proxy the secrets of HTTP rules.
func (a *agent) hostParts(n *node.Agent) []component.Component {
	source := SecretFiles(cmp.Or(a.secretsDir, DefaultDir))
	if n.Orchestrator != nil && a.secretsDir == "" {
		source = SecretSource{Read: n.Orchestrator.PolicySecret, Every: node.SecretInterval}
	}
	keeper := &SecretKeeper{Source: source, Path: link.SecretsPath(n.DNSSocket)}
	n.AddStatusLine("secrets", keeper.Check)
	n.Local = append(n.Local, "dns")
	return []component.Component{keeper}
}

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.AtEndOf(setting.Policy)
	l.Add(&a.secretsDir, "policy-secrets-dir", "", "folder with a file NAMESPACE/NAME for each secret that an HTTP rule names "+
		"(default: /etc/varve/secrets, or the Secrets of Kubernetes)").NoValue("Secrets have the values")
	l.Value("policySecrets", "[]", "the Secrets that HTTP rules name, each as NAMESPACE/NAME. Every node may read them").
		Schema(`items: {type: string, pattern: "^[-a-z0-9]+/[-.a-z0-9]+$"}`)

	l.AtEndOf(setting.Flows)
	l.Add(new(string), dnsMetricsFlag, "",
		"TCP address of /metrics and /healthz of the DNS proxy that the agent runs, without authentication, such as 127.0.0.1:9963 (empty: none)")

	l.Under(setting.DNSProxy)
	l.Add(&c.DNSProxy, "dns-proxy", node.DNSProxyChild,
		"who starts the DNS proxy: child (the agent), external (another program, such as systemd), off (nobody)")
	l.Value("l7Proxy", "true", "false: run no proxies; what DNS and HTTP rules would allow is then dropped")
	l.Add(&c.DNSSocket, "dns-socket", "", "unix socket of the DNS proxy (default dns.sock beside the agent's)")
	l.Group("dnsProxy", "see docs/policy/dns.md").Needs("l7Proxy=true")
	addQueryLog(l, &a.dns)
	a.process.addFQDN(l, &a.dns)
	l.Value("dnsProxy.healthPort", "9967", "for the proxy's probes and metrics; at 127.0.0.1, unless prometheus has a Service").
		Schema(setting.IsPort)
	l.Value("dnsProxy.maxSurge", "100%",
		"on how many nodes at once a new pod of the DaemonSet varve-dns-proxy takes over; see docs/policy/dns.md").
		Schema(`type: [string, integer], minimum: 1, pattern: "^([1-9][0-9]*|([1-9][0-9]?|100)%)$"`)
	l.Value("dnsProxy.terminationGracePeriodSeconds", "60",
		"how long an old proxy pod serves its open connections after a new one has taken over").
		Schema(`minimum: 3, pattern: "^([3-9]|[1-9][0-9]+)?$"`)
	l.Value("dnsProxy.resources", "{requests: {cpu: 100m, memory: 64Mi}}", "").Schema(setting.IsResources)
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) error {
	if c.IPVLANMaster != "" && flags.Changed("dns-proxy") && c.DNSProxy != node.DNSProxyOff {
		c.Logger.Warn("--dns-proxy has no effect: containers with IPVLAN cannot use the proxy; leave it out, or give off")
	}
	c.DNSProxyArgs = proxyArgs(flags)
	return a.process.Check(&a.dns)
}

func checkSettings(c *node.Config, p *setting.Problems) {
	p.Refuse(!slices.Contains([]string{node.DNSProxyChild, node.DNSProxyExternal, node.DNSProxyOff}, c.DNSProxy),
		"dns-proxy: %q; give %s, %s or %s", c.DNSProxy, node.DNSProxyChild, node.DNSProxyExternal, node.DNSProxyOff)
}
