package nodes

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"regexp"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Common)
	l.Custom(joinFlag{&c.Join}, "join", "addresses of nodes whose cluster this machine joins, with --token; "+
		"all hosts may have the same list, see \"varve cluster create\". A node looks there if its voters have moved").
		NoValue(setting.FromKubernetes)
	l.Add(&c.Token, "token", "", "with --join: the join token that \"varve token create\" printed. "+
		"The agent hides it from ps, but sudo and systemd do not, so there use VARVE_TOKEN or the configuration file").
		NoValue(setting.FromKubernetes)

	l.Under(setting.Cluster)
	l.Add(&c.ClusterAddress, "cluster-address", node.DefaultClusterAddress,
		"[ADDRESS]:PORT where other nodes and remote clients reach this node; \"off\": they cannot").
		NoValue("nodes expect the usual port").Recorder()
	l.Add(&c.Reset, "reset", false, "join even if this machine has its own log with endpoints: disconnect them, and move the log away").
		NoValue(setting.FromKubernetes)
	l.Add(&a.voter, "voter", true, "this node may be a Raft voter; false: it never votes, and may append only facts about itself").
		NoValue(setting.FromKubernetes)
	l.Add(&c.CertificateNames, "certificate-names", nil,
		"further DNS names and IP addresses in the certificate of a node that may vote, such as those of a load balancer").
		Helm("certificateNames").Schema("items: {type: string}")
	l.Add(&c.Voters, "voters", defaultVoters, "number of Raft voters, if there are enough nodes: 3 or 5").
		Helm("cluster.voters").Example(5).Schema("enum: [3, 5]")
	l.Add(&c.Zone, "zone", "", "zone of this machine; voters are spread over zones").NoValue(setting.FromKubernetes)
	l.Add(&a.labels, "node-labels", nil, "label of this node, KEY=VALUE, repeatable; policies select nodes by labels").
		NoValue(setting.FromKubernetes)
	l.Add(&c.Timers.ReportEvery, "node-report-interval", member.DefaultReportEvery,
		"how often a node reports to the leader; the same on all nodes, 100ms or more").
		ExtraConfig(setting.IsTimer)
	l.Add(&c.Timers.SilentAfter, "node-silent-after", member.DefaultSilentAfter,
		"time without a report after which a node counts as silent; its name is free after 3 times that, its vote after 60 times").
		ExtraConfig(setting.IsTimer)
	l.Add(&c.Timers.LeaderTimeout, "leader-timeout", 0,
		"time without a message from the leader after which voters elect another one; 100ms to 2s (default 450ms)").
		ExtraConfig(setting.IsTimer)

	l.AtEndOf(setting.Addresses)
	l.Add(&a.nodeIPs, "node-ip", nil, "address of this host, repeatable (default those of its interfaces)").NoValue(setting.FromKubernetes)

	l.AtEndOf(setting.Policy)
	l.Add(&c.KubeAPIServer, "kube-apiserver", false, "the Kubernetes API server runs on this host").NoValue(setting.FromKubernetes)
}

const defaultVoters = 3

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) (err error) {
	c.Defaulted.ClusterAddress = !flags.Changed("cluster-address")
	c.Worker = !a.voter
	for _, s := range a.nodeIPs {
		addr, err := netip.ParseAddr(s)
		if err != nil {
			return fmt.Errorf("node-ip: %q is no address; give one such as 192.0.2.1 or 2001:db8::1", s)
		}
		c.NodeAddresses = append(c.NodeAddresses, addr.Unmap())
	}
	c.NodeLabels, err = cmdline.ParseLabels("node-labels", a.labels)
	return err
}

// JoinsWithoutToken reports whether the settings name another cluster, but have no token for it.
func JoinsWithoutToken(c *node.Config) bool {
	return c.Join != "" && c.Token == "" && !IsShared(c.Join, c.ClusterAddress)
}

var dnsName = regexp.MustCompile(`^(?i)(\*\.)?([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)*[a-z]([-a-z0-9]{0,61}[a-z0-9])?$`)

func checkSettings(c *node.Config, p *setting.Problems) {
	c.Voters = cmp.Or(c.Voters, defaultVoters)
	for _, name := range c.CertificateNames {
		addr, err := netip.ParseAddr(name)
		p.Refuse((err != nil || addr.Zone() != "") && !dnsName.MatchString(name),
			"certificate-names: %.80q is no DNS name or IP address; leave out a port, a scheme, spaces and a last dot", name)
	}
	lacksJoin := c.Join == "" && c.Token != ""
	lacksToken := JoinsWithoutToken(c) && !c.HasRun()
	p.Refuse(lacksJoin || lacksToken, "join, token: give both or none; `varve token create` on a node of the cluster prints both")
	if c.ClusterAddress != node.ClusterAddressOff {
		if _, _, err := net.SplitHostPort(c.ClusterAddress); err != nil {
			p.Add(fmt.Errorf("cluster-address: %q; give a port such as %s, an address with one, or %s",
				c.ClusterAddress, node.DefaultClusterAddress, node.ClusterAddressOff))
		}
	}
	mostLabels := fsm.View{}.MaxLabels() // no correction raises the limit for an agent's own labels
	p.Refuse(len(c.NodeLabels) > mostLabels, "node-labels: %d labels; give at most %d", len(c.NodeLabels), mostLabels)
	p.Refuse(c.Voters != 3 && c.Voters != 5, "voters: %d; give 3 or 5", c.Voters)
	p.Add(c.Timers.Check()...)
}
