package agent

import (
	"cmp"
	"context"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/agent/config"
	"github.com/varve-net/varve/internal/agent/status"
	"github.com/varve-net/varve/internal/clustermesh/clustersetdns"
	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/encryption"
	"github.com/varve-net/varve/internal/endpoint/adopt"
	"github.com/varve-net/varve/internal/endpoint/quota"
	"github.com/varve-net/varve/internal/events/logtime"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/kit/probe"
	"github.com/varve-net/varve/internal/l2"
	"github.com/varve-net/varve/internal/networking/idle"
	"github.com/varve-net/varve/internal/networking/masq"
	"github.com/varve-net/varve/internal/networking/nat"
	"github.com/varve-net/varve/internal/networking/sockops"
	"github.com/varve-net/varve/internal/nodes/join"
	"github.com/varve-net/varve/internal/nodes/portguard"
	"github.com/varve-net/varve/internal/nodes/wallclock"
	"github.com/varve-net/varve/internal/policies/groups"
	"github.com/varve-net/varve/internal/policies/policysettings"
	"github.com/varve-net/varve/internal/proxy/link"
	"github.com/varve-net/varve/internal/proxy/secrets"
	"github.com/varve-net/varve/internal/service/health"
	"github.com/varve-net/varve/internal/service/hostports"
	"github.com/varve-net/varve/internal/service/pools"
	"github.com/varve-net/varve/internal/service/proxyhealth"
	"github.com/varve-net/varve/internal/service/services"
	"github.com/varve-net/varve/log/eventpb"
)

// hostParts returns the features of the host. A new one is a package below internal, and a line here. They start
// before the first round, in this order, and follow each round in this order.
func (n node) hostParts(e *enforcer) []part.Part {
	k, logger := e.kernel, n.Logger
	e.l2 = l2.New(l2.Config{
		Cluster: n.Cluster, Node: n.Node, Services: n.Services != nil, IPv4: n.EnableIPv4, IPv6: n.EnableIPv6,
		Kernel: k.L2(), Keys: e.keys, Metrics: n.met.L2(), Logger: logger,
	})
	balancer := services.New(services.Config{
		Node:     n.Node,
		Spec:     n.Services,
		LBMode:   n.LBMode,
		Kernel:   k,
		View:     n.log.View,
		State:    e.facts.State,
		Tables:   e.loop.Current,
		Attached: e.l2.Wake,
		Logger:   logger,
	})
	e.bgp = n.newBGP(balancer.Err)
	e.ports = &health.Ports{Node: n.Node, Log: e.state, Logger: logger, Healthy: func() bool { return e.loop.Current() != nil }}
	e.nat = &nat.Collector{Kernel: k}
	e.portGuard = portguard.New(portguard.Config{
		Kernel: k, Now: time.Now, Node: n.Node, Port: n.port, Number: n.clusterPort(), Credentials: n.credentials,
	})
	e.secrets = n.policySecrets()
	return []part.Part{
		e.portGuard,
		e.secrets,
		encryption.New(n.encryptionConfig(k)),
		balancer,
		hostports.New(hostports.Config{
			Services: n.Services != nil, View: e.facts.State, Containers: e.endpoints.Local, Withheld: e.endpoints.LacksHostPorts, Logger: logger,
		}),
		e.l2,
		e.bgp,
		pools.Status(n.log.View),
		n.proxyHealth(func() bool { return balancer.Err() == nil && !e.loop.Stalled() }),
		part.Task(e.ports.Run),
		sockops.New(sockops.Config{
			Node:       n.Node,
			Enabled:    n.SockOps,
			IPVLAN:     n.IPVLANMaster != "",
			CgroupRoot: n.CgroupRoot,
			Kernel:     k,
			Logger:     logger,
		}),
		n.idleFeatures(e),
		part.If(n.MasqFile != "", masq.New(n.MasqFile, k.Untranslated, logger)),
		part.If(n.ClustersetDNS != "", clustersetdns.New(n.ClustersetDNS, n.listen, n.log.View)),
		part.If(n.ManageExisting, adopt.New(n.adoptConfig(e))),
		part.If(n.IPVLANMaster != "", part.Status("datapath", func(context.Context) (string, error) {
			return status.IPVLAN(&n.Config, e.loop.Current(), e.endpoints.Local())
		})),
		n.ranges(n.log).Status(e.endpoints, e.foreign),
		e.foreign,
		n.followRanges(e),
		n.reclaimAddresses(e),
		n.proxyProbes(e),
		n.installer(),
		n.watchMachine(),
		n.watchOtherNetworks(),
		n.apiServerProbes(),
		quota.Collect(k),
		e.nat,
		wallclock.New(logger),
		n.nodeMark(),
	}
}

// clusterParts returns the features that depend on this node's role in its cluster.
func (n node) clusterParts(e *enforcer, c *membership) []part.Part {
	e.l2.LeaderErr = c.reporter.Err
	e.portGuard.SetMisses(func() bool { return n.lacksLeader(c) || c.missesNode() })
	e.fallback = n.backendFallback(e, c)
	return append([]part.Part{
		n.backendChecks(e, c),
		e.fallback,
		n.followGroups(c),
		n.addressOwners(e, c),
		n.followUpgrade(c),
		part.If(n.Worker && n.Orchestrator != nil, join.WorkerStatus(n.Node, n.VoterLabel(), n.log.View)),
		part.If(!n.votes, part.Status("voters", func(context.Context) (string, error) { return status.Follower(n.source.Health()) })),
	}, n.logParts(c)...)
}

// logParts returns the parts that look after the log of an agent or a recorder.
func (n node) logParts(c *membership) []part.Part {
	return []part.Part{
		part.If(n.votes, part.Task((&logtime.Corrector{
			Author: n.author(n.log), History: n.past, Now: time.Now, Logger: n.Logger,
			Trusted: func() bool { return c.leads() && n.log.CheckClock() == nil },
		}).Run)),
		part.Status(member.CheckAppends, func(context.Context) (string, error) { return n.checkAppends(c) }),
		part.If(n.log.LostEntries() != nil, part.Status("raft", n.checkRaft)),
		part.Status("past", func(context.Context) (string, error) {
			return "no other node has signed a different past", c.Heads.Err()
		}),
		part.Status("clustermesh", func(context.Context) (string, error) { return status.OtherClusters(n.log.View()) }),
	}
}

// policySettings returns the part that gives the log this node's settings for all policies, while it leads.
func (n node) policySettings() *policysettings.Keeper {
	own, _ := fsm.NewPolicySettings(n.Cluster, n.PolicySettings) // Normalize has checked them
	return &policysettings.Keeper{Own: own, Author: n.author(n.log), Leads: func() bool { return n.votes && n.leads() }, Logger: n.Logger}
}

func (n node) encryptionConfig(k *dataplane.Dataplane) encryption.Config {
	c := encryption.Config{
		Node:        n.Node,
		Settings:    dataplane.Encryption{Port: uint16(n.TunnelPort)},
		RunDir:      filepath.Dir(n.Socket),
		Credentials: n.credentials,
		Seals:       k.Seals(),
		Kernel:      k.Encrypter,
		View:        n.log.View,
		Append:      n.author(n.log).AsNode,
		Metrics:     n.met,
		Logger:      n.Logger,
	}
	if e := n.Encryption; e != nil {
		c.KeyFile, c.ByCertificate, c.Settings.Strict, c.Nodes = e.KeyFile, e.Certificates, e.Strict, e.Nodes
		c.ExemptPorts = config.ExemptPorts(e)
	}
	return c
}

func (n node) adoptConfig(e *enforcer) adopt.Config {
	c := adopt.Config{
		Node:      n.Node,
		Routed:    n.CNI != nil && n.CNI.Routed,
		View:      n.log.View,
		Endpoints: e.endpoints,
		Kernel:    e.kernel,
		Logger:    n.Logger,
	}
	if n.Orchestrator != nil {
		c.Pods = n.Orchestrator.Running
	}
	return c
}

// idleFeatures returns the part that reports features which are on, but do not act.
func (n node) idleFeatures(e *enforcer) part.Part {
	return idle.New(idle.Config{
		IPv4: n.EnableIPv4, IPv6: n.EnableIPv6, IPv4BigTCP: n.IPv4BigTCP, IPv6BigTCP: n.IPv6BigTCP, BBR: n.BBR,
		Masquerade: n.Masquerades(), BPFMasquerade: n.Services != nil && n.Services.Masquerade,
		MasqAgent: n.MasqFile != "", Native: n.Native, Encrypted: n.Encryption != nil,
		Containers: e.endpoints.Local, HasCongestionControl: e.kernel.HasCongestionControl,
	})
}

// proxyHealth returns the server that has kube-proxy's health port, if this node replaces kube-proxy.
func (n node) proxyHealth(healthy func() bool) part.Part {
	s := &proxyhealth.Server{Address: n.ProxyHealthAddress, Logger: n.Logger, Healthy: healthy}
	if s.Address == "" && n.Orchestrator != nil {
		s.Address = proxyhealth.DefaultAddress
	}
	if o := n.Orchestrator; o != nil {
		s.Leaving = func(ctx context.Context) (bool, error) { return o.Leaving(ctx, n.Node) }
	}
	return part.If(n.Services != nil && s.Address != "" && s.Address != ClusterAddressOff, part.Task(s.Run))
}

// proxyProbes returns the probes of the proxies for DNS and HTTP, if the node has them.
func (n node) proxyProbes(e *enforcer) part.Part {
	if e.dns == nil {
		return nil
	}
	p := &probe.Proxies{
		Kernel:  e.kernel,
		Tables:  e.loop.Current,
		Ranges:  []netip.Prefix{n.IPv4Range, n.IPv6Range},
		Process: e.dns.Err,
		Logger:  n.Logger,
	}
	return part.Task(p.Run, part.Check{Name: "proxies", Run: p.Check})
}

// policySecrets returns the part that gives the proxy the secrets of HTTP rules.
func (n node) policySecrets() *secrets.Keeper {
	source := secrets.Files(cmp.Or(n.PolicySecretsDir, secrets.DefaultDir))
	if n.Orchestrator != nil && n.PolicySecretsDir == "" {
		source = secrets.Source{Read: n.Orchestrator.PolicySecret, Every: secretInterval}
	}
	return &secrets.Keeper{Source: source, Path: link.SecretsPath(n.DNSSocket)}
}

// installer returns the part that installs the CNI plugin, if the settings ask for it.
func (n node) installer() part.Part {
	if n.CNI == nil {
		return nil
	}
	place := *n.CNI
	place.Socket, place.Logger = n.Socket, n.Logger
	return part.Task(place.Run)
}

// backendChecks returns the health checks of backends on this node. The leader also checks those of silent nodes.
func (n node) backendChecks(e *enforcer, c *membership) part.Part {
	checker := &health.Checker{Node: n.Node, Log: n.log, Logger: n.Logger, Append: func(ctx context.Context, event *eventpb.Event) error {
		_, err := e.facts.Append(ctx, "health-check", event)
		return err
	}}
	checker.Unrecorded = e.fallback.SetUnrecordedChecks
	if n.votes {
		checker.Missing = func() (nodes, clusters []string) { return c.Coordinator.Missing(), c.Mesh.Missing() }
	}
	return part.Task(checker.Run)
}

// followGroups returns the part that updates the log's groups of machines while this node is the leader.
func (n node) followGroups(c *membership) part.Part {
	aws := &groups.AWS{Every: n.GroupsInterval}
	check := func(context.Context) (string, error) {
		text, err := status.Groups(n.log.View())
		if limited := aws.Limited(); limited != nil {
			text += ", but " + limited.Error()
		}
		return text + status.MissingCIDRGroups(n.log.View()), cmp.Or(aws.CredentialsErr(), err)
	}
	if !n.votes {
		return part.Status("groups", check)
	}
	f := &groups.Follower{Log: n.log, Cluster: n.Cluster, Node: n.Node, AWS: aws, IsLeader: c.leads, Logger: n.Logger}
	if n.GroupsFile != "" {
		f.File = groups.File{Path: n.GroupsFile}
	}
	return part.Task(f.Run, part.Check{Name: "groups", Run: check})
}

// watchMachine returns the part that repeats the checks of `varve doctor`.
func (n node) watchMachine() part.Part {
	w := &doctor.Watcher{Config: func() doctor.Config { return n.RunningNeeds(n.log.View()) }}
	return part.Task(w.Run, part.Check{Name: "machine", Run: w.Check})
}

// watchOtherNetworks returns the part that looks for what other container networks have left.
func (n node) watchOtherNetworks() part.Part {
	w := &doctor.NetworkWatcher{Config: func() doctor.Config { return n.RunningNeeds(n.log.View()) }}
	return part.Task(w.Run, part.Check{Name: doctor.CheckOtherNetworks, Run: w.Check})
}
