package agentflags

import (
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/cli/cmdline"
	"github.com/varve-net/varve/internal/proxy/dns"
)

// addRecords adds the settings for what the node records and reports, and those of the DNS proxy.
func (f *Agent) addRecords(l *list, cfg *agent.Config, df *Proxy, proxy *dns.Config) {
	l.heading("History, archive and JetStream", "")
	l.group("history", "of the log, on each node")
	add(l, &cfg.HistoryMaxAge, "history-max-age", 0, "delete events that are older than this from the history (0: keep them)").
		helm("history.maxAge").example("720h")
	add(l, &cfg.HistoryMaxBytes, "history-max-bytes", agent.DefaultHistoryMaxBytes,
		"delete the oldest events when the history is larger than this `size`, in bytes or such as 10GiB "+
			"(0: no limit; -1: 10 GiB or a tenth of the disk, whichever is less; a history that an older version began has no limit)").
		helm("history.maxBytes").example(21474836480).schema(isSize + ", minimum: -1")
	add(l, &cfg.WitnessFile, "witness-file", "",
		"also write signed heads of the log to this file, on another disk or machine; when the agent starts, it checks its log against them").
		file()
	l.group("archive", "a copy of the log that outlives all nodes; see docs/log/archive.md")
	add(l, &cfg.Archive, "archive", "", "keep a copy of the log at s3://BUCKET/PREFIX[?addressing=virtual|path] "+
		"or in a folder that all nodes share; a cluster that starts from nothing continues it").
		helm("archive.url").comment("s3://BUCKET/PREFIX[?addressing=auto|virtual|path], or the path of a folder that all nodes have mounted").
		example("/mnt/archive").schema(`pattern: "^(/.*|s3://.+)?$"`)
	l.value("archive.claimName", `""`,
		"for a folder: a ReadWriteMany claim to mount at url, instead of the nodes' folder; agents cannot start without it").
		needs("archive.url=/...")
	add(l, &cfg.ArchiveInterval, "archive-interval", archive.DefaultInterval, "how often the leader copies new events to the archive").
		helm("archive.interval").comment("how often new events are copied; at most 10s").example("1s").needs("archive.url=...")
	add(l, &cfg.ArchiveFlowsMaxAge, "archive-flows-max-age", archive.DefaultFlowsMaxAge,
		"how long the archive keeps summaries of each node's flows; 0: the voters keep them instead").
		helm("archive.flowsMaxAge").comment("how long summaries of flows are kept; 0s: no flows are archived").
		example("24h").needs("archive.url=...")
	add(l, &cfg.ArchiveParquet, "archive-parquet", false, "also keep events and flows in the archive as Parquet tables, for SQL engines").
		helm("archive.parquet").example(true).needs("archive.url=...")
	l.group("jetstream", "send each event to a stream of your NATS JetStream; see docs/log/jetstream.md")
	add(l, &cfg.JetStream, "jetstream", "",
		"send each event to a JetStream stream at these NATS servers: nats://HOST:PORT or tls://HOST:PORT, separated by commas").
		helm("jetstream.url").comment("nats://HOST:4222 or tls://HOST:4222; separate several with commas").example("nats://a:4222,nats://b:4222").
		schema(`pattern: "^((nats|tls|wss?)://[^@]+)?$"`)
	add(l, &cfg.JetStreamCredentials, "jetstream-credentials", "", "with --jetstream: folder with credentials for the NATS servers: "+
		"user and password, token, nats.creds or nkey; ca.crt, tls.crt and tls.key").
		noValue("Secrets have the passwords").folder()
	add(l, &cfg.JetStreamSubject, "jetstream-subject", "",
		"with --jetstream: NATS subject of the events, to which their kind is added (default varve.CLUSTER)").
		helm("jetstream.subject").comment(`to which the kind of each event is added; "": varve.CLUSTER`).example("audit.prod").
		schema(`pattern: "^([A-Za-z0-9_-]+([.][A-Za-z0-9_-]+)*)?$"`).needs("jetstream.url=...")
	add(l, &cfg.SnapshotThreshold, "snapshot-threshold", agent.DefaultSnapshotThreshold,
		"events between two snapshots of the state; the agent's start replays the events after the last one").
		extraConfig(isCount)
	add(l, &cfg.TrailingLogs, "raft-trailing-logs", 0, "for tests: how many entries from before a snapshot Raft keeps at most (0: 65536)").
		noValue("only tests need it").hidden()
	add(l, &cfg.CheckpointEvents, "checkpoint-events", agent.DefaultCheckpointEvents,
		"events between two checkpoints of the history, from which the past is replayed").
		extraConfig(isCount)

	l.heading("Flows, metrics and logging", "")
	l.group("hubble", "each agent answers Hubble's clients for the whole cluster, so there is no relay; see docs/operations/web-ui.md")
	l.value("hubble.enabled", "true", "false: record no flows")
	l.group("hubble.record", "of flows, on each node").needs("hubble.enabled=true")
	add(l, &cfg.FlowStoreMaxBytes, "flow-store-max-bytes", flows.DefaultMaxBytes,
		"largest `size` of the flow record that varve observe reads, in bytes or such as 500MiB (0: record no flows)").
		helm("hubble.record.maxBytes").comment("largest size, in bytes or such as 500MiB").
		example(1073741824).schema(isSize + ", minimum: 1048576")
	add(l, &cfg.FlowStoreMaxAge, "flow-store-max-age", flows.DefaultMaxAge,
		"how long the details of flows are kept; summaries stay for at least 35 days, unless this is below 7 days").
		helm("hubble.record.maxAge").example("24h")
	l.array(&cfg.HubbleMetrics, "hubble-metrics", "Hubble flow metrics, separated by spaces or repeated: drop, flow, dns, http, httpV2, "+
		"tcp, icmp, port-distribution, policy or flows-to-world, with options as in drop:labelsContext=source_namespace (default none)").
		helm("hubble.metrics.enabled").
		comment(`Hubble flow metrics at prometheus.port, such as "drop:labelsContext=source_namespace"; see docs/reference/metrics.md`).
		schema(isHubbleMetrics).
		needs("prometheus.enabled=true")
	add(l, &f.dropEvents, "hubble-drop-events", false, "with --kubernetes: give pods whose connections are "+
		"dropped a Warning event with the cause; needs the RBAC rules of the Helm value hubble.dropEvents.enabled").
		helm("hubble.dropEvents.enabled").
		comment("give pods whose connections are dropped a Warning event with the cause; see docs/operations/kubernetes-status.md").
		example(true).needs("hubble.enabled=true")
	l.value("hubble.ui.enabled", "false", "each node serves the web UI on its own IP, to those who have a URL from `varve ui link`")
	l.value("hubble.ui.port", "12000", "").schema(isPort).needs("hubble.ui.enabled=true")
	l.value("hubble.ui.tls.secretName", `""`, `a Secret of the type kubernetes.io/tls; "": the node's own certificate`).
		needs("hubble.ui.enabled=true")
	add(l, &cfg.PrometheusServeAddr, "prometheus-serve-addr", "",
		"TCP address of the agent's /metrics and /healthz, without authentication, such as 127.0.0.1:9962 (empty: none)")
	add(l, new(string), dnsMetricsFlag, "",
		"TCP address of /metrics and /healthz of the DNS proxy that the agent runs, without authentication, such as 127.0.0.1:9963 (empty: none)")
	l.value("prometheus.enabled", "false", "true: other machines can read /metrics, without authentication")
	l.value("prometheus.port", "9962", "").schema(isPort)
	l.value("prometheus.metricsService", "false", "make the Service varve-metrics, for agents and proxies").needs("prometheus.enabled=true")
	l.group("prometheus.serviceMonitor", "").needs("prometheus.serviceMonitor.enabled=true")
	l.value("prometheus.serviceMonitor.enabled", "false", "make the Service varve-metrics, and a ServiceMonitor for the Prometheus Operator").
		needs("prometheus.enabled=true")
	l.value("prometheus.serviceMonitor.namespace", `""`, `"": that of varve`)
	l.value("prometheus.serviceMonitor.labels", "{}", "").schema(isTexts)
	l.value("prometheus.serviceMonitor.annotations", "{}", "").schema(isTexts)
	l.value("prometheus.serviceMonitor.interval", "10s", "").schema(`pattern: "^([0-9]+(ms|s|m|h))*$"`)
	l.value("prometheus.serviceMonitor.scrapeTimeout", `""`, "").schema(`pattern: "^([0-9]+(ms|s|m|h))*$"`)
	l.value("prometheus.serviceMonitor.relabelings", "[]", "").schema(isObjects)
	l.value("prometheus.serviceMonitor.metricRelabelings", "[]", "").schema(isObjects)
	l.choice(&f.logFormat, "log-format", "text", "format of the agent's own log: text, json", logFormats...).
		helm("logOptions.format").example("json").pods(agentPod, proxyPod)

	l.heading("DNS proxy", "")
	add(l, &cfg.DNSProxy, "dns-proxy", agent.DNSProxyChild,
		"who starts the DNS proxy: child (the agent), external (another program, such as systemd), off (nobody)")
	l.value("l7Proxy", "true", "false: run no proxies; what DNS and HTTP rules would allow is then dropped")
	add(l, &cfg.DNSSocket, "dns-socket", "", "unix socket of the DNS proxy (default dns.sock beside the agent's)")
	l.group("dnsProxy", "see docs/policy/dns.md").needs("l7Proxy=true")
	addQueryLog(l, proxy)
	df.addFQDN(l, proxy)
	l.value("dnsProxy.healthPort", "9967", "for the proxy's probes and metrics; at 127.0.0.1, unless prometheus has a Service").schema(isPort)
	l.value("dnsProxy.maxSurge", "100%",
		"on how many nodes at once a new pod of the DaemonSet varve-dns-proxy takes over; see docs/policy/dns.md").
		schema(`type: [string, integer], minimum: 1, pattern: "^([1-9][0-9]*|([1-9][0-9]?|100)%)$"`)
	l.value("dnsProxy.terminationGracePeriodSeconds", "60",
		"how long an old proxy pod serves its open connections after a new one has taken over").
		schema(`minimum: 3, pattern: "^([3-9]|[1-9][0-9]+)?$"`)
	l.value("dnsProxy.resources", "{requests: {cpu: 100m, memory: 64Mi}}", "").schema(isResources)
}

// addQueryLog adds the size of the DNS query log, which the agent passes on to the proxy.
func addQueryLog(l *list, cfg *dns.Config) {
	add(l, &cfg.LogBytes, dnsLogFlag, dns.DefaultLogBytes, "largest `size` of the DNS query log, in bytes or such as 500MiB").
		helm("dnsProxy.logMaxBytes").example(134217728).pods(proxyPod)
}

// addFQDN adds the other flags that the agent passes on to the proxy. Those that Cilium also has keep their names.
func (f *Proxy) addFQDN(l *list, cfg *dns.Config) {
	add(l, &cfg.Port, "tofqdns-proxy-port", 0, "port of the DNS proxy, not visible to containers (0: a free one)").
		helm("dnsProxy.proxyPort").comment("0: a free one. A new proxy also takes a free one while the old proxy has this port").
		example(10053).pods(proxyPod)
	l.custom(cmdline.Seconds(&f.minTTL), "tofqdns-min-ttl",
		"shortest `duration` that an address from a DNS response stays allowed, in seconds or such as 1h, even if its TTL is shorter").
		helm("dnsProxy.minTtl").comment("shortest time that an address from a DNS response stays allowed, in seconds").example(60).pods(proxyPod).
		schema("pattern: '^(0|-1|[1-9][0-9]*|([0-9]+d)?([0-9]+[hms])*)$'")
	add(l, &cfg.TTLGrace, "tofqdns-ttl-grace-period", dns.DefaultTTLGrace,
		"how long an address from a DNS response stays allowed after its TTL, for clients that still cache it").
		helm("dnsProxy.ttlGracePeriod").example("5m").pods(proxyPod)
	add(l, &cfg.MaxAddresses, "tofqdns-endpoint-max-ip-per-hostname", dns.DefaultMaxAddresses,
		"how many addresses to keep for one DNS name of one endpoint, not counting those in use").
		helm("dnsProxy.endpointMaxIpPerHostname").example(50).pods(proxyPod).schema(isPositive)
	add(l, &cfg.MaxEndpointAddresses, "tofqdns-endpoint-max-ip-total", dns.DefaultEndpointMax,
		"how many addresses to keep for all DNS names of one endpoint, not counting those in use").
		helm("dnsProxy.endpointMaxIpTotal").example(500).pods(proxyPod).schema(isPositive)
	l.choice(&f.reject, "tofqdns-dns-reject-response-code", "refused",
		"response code for a DNS query that no rule allows, unless it comes from a search list: refused, nameError",
		"refused", "nameError").
		helm("dnsProxy.dnsRejectResponseCode").example("nameError").pods(proxyPod)
	add(l, &cfg.MaxDelay, "tofqdns-proxy-response-max-delay", dns.DefaultMaxDelay,
		"how long a DNS response may wait until its addresses are allowed; after that the client gets SERVFAIL").
		helm("dnsProxy.proxyResponseMaxDelay").example("1s").pods(proxyPod)
	add(l, &cfg.IdleGrace, "tofqdns-idle-connection-grace-period", 0,
		"how long an address from a DNS response stays allowed after the end of its last connection").
		helm("dnsProxy.idleConnectionGracePeriod").example("1m").pods(proxyPod)
	add(l, &cfg.Compress, "tofqdns-enable-dns-compression", true,
		"compress DNS responses that are too long for the client, before truncating them").
		helm("dnsProxy.enableDnsCompression").example(false).pods(proxyPod)
	for _, r := range refusedFlags {
		l.custom(refusedFlag(r), r.name, "refused: "+r.reason).noValue("the agent refuses it").hidden()
	}
}
