package agentflags

import (
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/cmd/varve/internal/settings"
	"github.com/varve-net/varve/internal/agent"
)

// addNode adds the settings of the node and of its cluster. file is the default configuration file.
func (f *Agent) addNode(l *list, cfg *agent.Config, file string) {
	l.heading("Common flags", "")
	add(l, &f.Config, settings.FileFlag, file, "YAML file with settings; the default file may be missing").
		noValue(fixedByMounts).file("yaml", "yml")
	add(l, &cfg.StateDir, "state-dir", agent.DefaultStateDir, "directory of the log, its history and snapshots").
		noValue(fixedByMounts).folder()
	add(l, &cfg.Socket, "socket", agent.DefaultSocket, "unix socket of the agent's API").noValue(fixedByMounts)
	add(l, &cfg.Node, "node-name", "", "name of this node (default the stored name, or the hostname)").noValue(fromKubernetes)
	add(l, &cfg.Cluster, "cluster-name", "", "name of the cluster (default \"default\" for a new one)").
		helm("cluster.name").preset("default").example("blue").always().pods(agentPod, proxyPod).
		schema(`type: [string, integer], pattern: "^[-0-9A-Za-z_.]*$"`)
	l.custom(joinFlag{&cfg.Join}, "join", "addresses of nodes whose cluster this machine joins, with --token; "+
		"all hosts may have the same list, see \"varve cluster create\". A node looks there if its voters have moved").
		noValue(fromKubernetes)
	add(l, &cfg.Token, "token", "", "with --join: the join token that \"varve token create\" printed. "+
		"The agent hides it from ps, but sudo and systemd do not, so there use VARVE_TOKEN or the configuration file").noValue(fromKubernetes)
	add(l, &f.cni, "cni", false, "install the CNI plugin and its configuration, so that this machine's container runtimes use varve").
		helm("cni.install").preset("true").always()
	add(l, &f.kube, "kubernetes", false,
		"the agent runs as a pod on this node of Kubernetes: watch its pods, namespaces and policies, and join the other nodes' cluster")
	l.choice(&f.logLevel, "log-level", "info", "least severe level to log: debug, info, warn, error", logLevels...).
		helm("logOptions.level").example("warn").pods(agentPod, proxyPod).needs("debug.enabled=false")
	l.value("debug.enabled", "false", "the same as logOptions.level debug")

	l.heading("Cluster and Raft", "")
	add(l, &cfg.ClusterAddress, "cluster-address", agent.DefaultClusterAddress,
		"[ADDRESS]:PORT where other nodes and remote clients reach this node; \"off\": they cannot").
		noValue("nodes expect the usual port")
	add(l, &cfg.Reset, "reset", false, "join even if this machine has its own log with endpoints: disconnect them, and move the log away").
		noValue(fromKubernetes)
	add(l, &f.voter, "voter", true, "this node may be a Raft voter; false: it never votes, and may append only facts about itself").
		noValue(fromKubernetes)
	add(l, &cfg.CertificateNames, "certificate-names", nil,
		"further DNS names and IP addresses in the certificate of a node that may vote, such as those of a load balancer").
		helm("certificateNames").schema("items: {type: string}")
	add(l, &cfg.Voters, "voters", agent.DefaultVoters, "number of Raft voters, if there are enough nodes: 3 or 5").
		helm("cluster.voters").example(5).schema("enum: [3, 5]")
	add(l, &cfg.Zone, "zone", "", "zone of this machine; voters are spread over zones").noValue(fromKubernetes)
	add(l, &f.labels, "node-labels", nil, "label of this node, KEY=VALUE, repeatable; policies select nodes by labels").noValue(fromKubernetes)
	add(l, &cfg.Timers.ReportEvery, "node-report-interval", member.DefaultReportEvery,
		"how often a node reports to the leader; the same on all nodes, 100ms or more").
		extraConfig(isTimer)
	add(l, &cfg.Timers.SilentAfter, "node-silent-after", member.DefaultSilentAfter,
		"time without a report after which a node counts as silent; its name is free after 3 times that, its vote after 60 times").
		extraConfig(isTimer)
	add(l, &cfg.Timers.LeaderTimeout, "leader-timeout", 0,
		"time without a message from the leader after which voters elect another one; 100ms to 2s (default 450ms)").
		extraConfig(isTimer)
	l.group("upgrade", "`helm rollback` works until an upgrade is finished; see docs/operations/upgrade.md")
	add(l, &f.finishAfter, "upgrade-finish-after", upgrade.DefaultFinishAfter,
		"time from the last node's upgrade until the leader finishes the upgrade, and you cannot go back (0: never by itself)").
		helm("upgrade.finishAfter").comment("finish this long after the last node's upgrade; 0: never by itself").preset("7d").example(0).
		schema(`type: [string, integer], minimum: 0, maximum: 0, if: {not: {const: "0"}}, then: {` + isDuration + "}")
	add(l, &cfg.UpgradeFinish, "upgrade-finish", "",
		"finish the upgrade as soon as all nodes have this version, as 'varve node list' shows it").
		helm("upgrade.finish").comment("finish as soon as all nodes run exactly this version, as `varve version` prints it").example("1.2.0").
		schema("type: [string, integer, boolean]") // the templates refuse a boolean, and name the remedy

	l.heading("Access and web UI", "")
	add(l, &cfg.Group, "group", agent.DefaultGroup, "members of this group may use the socket like root; empty: only root").noValue(noGroups)
	add(l, &cfg.ReaderGroup, "reader-group", agent.DefaultReaderGroup,
		"members of this group may read everything and change nothing; empty: nobody").
		noValue(noGroups)
	add(l, &cfg.RestoreGroup, "restore-group", "",
		"members of this group may restore snapshots like root; they must also be in --group; empty: only root").
		noValue(noGroups)
	add(l, &f.UI.Address, "ui-serve-addr", "", "address and port where this node serves the web UI, such as 192.0.2.1:12000 (empty: nowhere)")
	add(l, &f.UI.CertFile, "ui-tls-cert-file", "", "PEM file with the TLS certificate of the web UI, "+
		"read again when it changes (default the node's own, for which browsers show a warning)").
		file("pem", "crt")
	add(l, &f.UI.KeyFile, "ui-tls-key-file", "", "PEM file with the private key of --ui-tls-cert-file").file("pem", "key")
}
