package main

// Metrics of traffic between two containers.
const (
	rrRate     = "TCP_RR, 1/s"
	crrRate    = "TCP_CRR, 1/s"
	streamRate = "stream, Gbit/s"
)

// sections are measured in this order, and the page's first table has it too.
var sections = []section{
	{
		name: "datapath", run: runDatapath, reference: "veth pair",
		comparisons: []comparison{
			{"Two containers: TCP_RR/s", cell{rrRate, "", "varve"}, "redirect_peer alone", more},
			{"TCP_CRR/s", cell{crrRate, "", "varve"}, "redirect_peer alone", more},
			{"stream, Gbit/s", cell{streamRate, "", "varve"}, "redirect_peer alone", more},
			{"TCP_RR/s", cell{rrRate, "", "varve"}, likeIptables, more},
			{"TCP_CRR/s", cell{crrRate, "", "varve"}, likeIptables, more},
		},
		figures: []figure{
			{"stream with BIG TCP, Gbit/s", cell{streamRate, "", "varve, BIG TCP"}},
			{"a flow's first packet among 100,000 flows, ns", cell{liveMetric, "new flow", "varve"}},
			{"a later packet, ns", cell{liveMetric, "established", "varve"}},
		},
	},
	{
		name: "local", run: runLocal, reference: "veth pair",
		comparisons: []comparison{
			{"Socket to socket: TCP_RR/s", cell{rrRate, "", "varve, sockmap"}, "sockmap alone", more},
			{"stream, Gbit/s", cell{streamRate, "", "varve, sockmap"}, "sockmap alone", more},
		},
		plots: []table{
			{rrRate, "TCP_RR, transactions per second", "bench-local-rr.svg"},
			{latencyMetric, "Time of a transaction, µs", "bench-local-latency.svg"},
			{streamRate, "One TCP stream, Gbit/s", "bench-local-stream.svg"},
			{crrRate, "TCP_CRR, connections per second", "bench-local-crr.svg"},
		},
	},
	{
		name: "emulated", run: runEmulated, reference: "veth pair",
		comparisons: []comparison{
			{"IPVLAN: instructions for TCP_RR", cell{emulatedRR, withNetfilter, "varve, IPVLAN"}, "bridge", less},
			{"IPsec: instructions for TCP_RR", cell{emulatedRR, encryptedColumn, varveESP}, kernelESP, less},
		},
		plots: []table{{emulatedRR, "TCP_RR, instructions per transaction", "bench-emulated-rr.svg"}},
	},
	{
		name: "nodes", run: runNodes, reference: "VXLAN and bridges",
		comparisons: []comparison{
			{"Tunnel between nodes: TCP_RR/s", cell{rrRate, "", "varve, tunnel"}, "VXLAN and bridges", more},
			{"stream, Gbit/s", cell{streamRate, "", "varve, tunnel"}, "VXLAN and bridges", more},
			{"Native routing: TCP_RR/s", cell{rrRate, "", nativeRouting}, staticRoutes, more},
			{"TCP_CRR/s", cell{crrRate, "", nativeRouting}, staticRoutes, more},
		},
	},
	{
		name: "services", run: runServices, reference: backendItself,
		comparisons: []comparison{
			{"One of 10,000 services: TCP_CRR/s", cell{crrRate, "", "varve"}, backendItself, more},
			{"from another machine: TCP_CRR/s", cell{crrRate + ", from outside", "", "varve"}, likeNftables, more},
		},
	},
	{
		name: "dsr", run: runDSR, reference: withSNAT,
		comparisons: []comparison{
			{"Direct server return: TCP_RR/s", cell{rrRate, "", withDSR}, withSNAT, more},
			{"TCP_CRR/s", cell{crrRate, "", withDSR}, withSNAT, more},
		},
		tables: []table{{metric: rrRate, title: rrRate}, {metric: crrRate, title: crrRate}, {metric: survivors, title: survivors}},
	},
	{
		name: "forwarded", run: goSection(forwardedBenchmarks),
		figures: []figure{{"new connections a second, none refused and none lost", cell{"connections/s", "", "Forwarded"}}},
	},
	kubeProxySection,
	{
		name: "backends", run: goSection(backendBenchmarks),
		figures: []figure{
			{"10,000 services with 100,000 backends: maps, MB", cell{"kernel-MB", "", "Services/10000_with_10_backends"}},
			{"computing and writing them, ms", cell{"anew-ms", "", "Services/10000_with_10_backends"}},
			{"one of a service's 10,000 backends changes, µs", cell{"p50-us", "", "Services/one_backend_of_10000"}},
			{"the same with Maglev and 65,521 places, µs", cell{"p50-us", "", "Services/one_backend_of_10000_by_Maglev"}},
		},
	},
	{
		name: "failover", run: runFailover, reference: keepalived,
		comparisons: []comparison{
			{"Failover of 1 address, ms", cell{failoverTime, "1 address", "varve"}, keepalived, less},
			{"of 1,000", cell{failoverTime, "", "varve"}, keepalived, less},
			{"of 1,000", cell{failoverTime, "", "varve"}, keepalivedTuned, less},
		},
		tables: []table{{metric: failoverTime, title: failoverTime}},
	},
	dnsSection,
	httpSection,
	{
		name: "cni", run: runCNI, reference: "ptp, host-local",
		comparisons: []comparison{
			{"Connecting a container, ms", cell{"p50, ms", "one after the other", "varve"}, "ptp, host-local", less},
			{"32 at once, ms", cell{"p50, ms", "", "varve"}, "ptp, host-local", less},
		},
	},
	{
		name: "append", run: runAppend, reference: "etcd",
		comparisons: []comparison{
			{"Durable appends/s: 1 client", cell{"events/s", "1 client", "varve"}, "etcd", more},
			{"256 clients", cell{"events/s", "", "varve"}, "etcd", more},
		},
		plots: []table{{"events/s", "Durable appends per second", "bench-append.svg"}},
	},
	{
		name: "cluster", run: runCluster, reference: "etcd, 3 members",
		comparisons: []comparison{
			{"Three voters, appends/s: 1 client", cell{"events/s", "1 client", "varve, 3 voters"}, "etcd, 3 members", more},
			{"256 clients", cell{"events/s", "", "varve, 3 voters"}, "etcd, 3 members", more},
			{"their 99th percentile, ms", cell{"p99, ms", "", "varve, 3 voters"}, "etcd, 3 members", less},
		},
	},
	{
		name: "watch", run: runWatch, reference: "etcd",
		comparisons: []comparison{
			{"From an append to a subscriber, ms", cell{watchMedian, "", "varve"}, "etcd", less},
			{"its 99th percentile, ms", cell{watchTail, "", "varve"}, "etcd", less},
			{"a subscriber catches up, events/s", cell{watchCatchUp, "", "varve"}, "etcd", more},
		},
	},
	replaySection,
	{
		name: "snapshot", run: runSnapshot, reference: "etcd",
		comparisons: []comparison{
			{"Snapshot: save, ms", cell{saveTime, "", "varve"}, "etcd", less},
			{"restore, ms", cell{restoreTime, "", "varve"}, "etcd", less},
		},
		tables: []table{{metric: snapshotSize, title: snapshotSize}},
	},
	historySection,
	auditSection,
	whatIfSection,
	weekSection,
	{
		name: "policy-diff", run: runPolicyDiff,
		tables: []table{{metric: "s", title: "time, s"}},
	},
	{
		name: "policy", run: runPolicy,
		figures: []figure{
			{"all tables, until the kernel has them, ms", cell{"all tables from the state, ms", "typical", "compute and write to the kernel"}},
			{"a new identity, µs", cell{"an identity of a known class, us to in the kernel", "typical", "p50"}},
			{"a changed policy, µs", cell{"a policy, us to in the kernel", "typical", "p50"}},
			{"the same in the worst case, µs", cell{"a policy, us to in the kernel", "worst case", "p50"}},
			{"a namespace of 1,000 pods gets another label, µs",
				cell{"a namespace gets another label, us to in the kernel", "large namespaces", "p50"}},
			{"rows of policy", cell{"rows", "typical", "policy"}},
			{"rows of classes", cell{"rows", "typical", "classes"}},
		},
	},
	oneMoreSection,
	{
		name: "tiers", run: runTiers,
		tables: []table{{metric: tiersMetric, title: "ClusterNetworkPolicy"}},
	},
	{
		name: "scale", run: runScale,
		tables: []table{{metric: scaleTime, title: scaleTime}},
	},
	agentSection,
	idleSection,
	largeSection,
	{
		name: "followers", run: goSection(followerBenchmarks),
		figures: []figure{
			{"an append without followers, µs", cell{"us-p50", "", "ManyFollowers/0"}},
			{"with 1,000 followers, µs", cell{"us-p50", "", "ManyFollowers/1000"}},
			{"the voter then, % of a core", cell{"%cpu", "", "ManyFollowers/1000"}},
			{"its memory for each follower, KiB", cell{"KiB/follower", "", "ManyFollowers/1000"}},
			{"a new node until it has the state, s", cell{"s-until-state", "", "NewcomerUnderLoad"}},
		},
	},
	{
		name: "jetstream", run: runJetStream, reference: plainPublish,
		comparisons: []comparison{{"The feed to JetStream: events/s", cell{feedRate, feedBacklog, "varve"}, plainPublish, more}},
		figures: []figure{
			{"the client's appends, events/s", cell{feedRate, feedSteady, feedAppends}},
			{"the feed meanwhile, events/s", cell{feedRate, feedSteady, "varve"}},
			{"from the last append until the stream has it, ms", cell{feedLag, feedSteady, "varve"}},
		},
	},
	{
		name: "mesh", run: goSection(meshBenchmarks),
		figures: []figure{
			{"a changed backend until three nodes of another cluster have it, ms", cell{"p50-ms", "", "OneBackendOfMany"}},
			{"connecting 20 clusters, s of processor time", cell{"cpu-s-to-connect", "", "ManyClusters"}},
			{"memory of the agent then, MiB", cell{"MiB-after", "", "ManyClusters"}},
			{"with 10 changes a second, % of a core", cell{"%cpu-steady", "", "ManyClusters"}},
		},
	},
}
