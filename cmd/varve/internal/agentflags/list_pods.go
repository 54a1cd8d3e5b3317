package agentflags

// addPods adds the values of the chart that describe its pods. It comes last, since extraConfig names earlier flags.
func addPods(l *list) {
	l.heading("The pods", "")
	l.value("image.repository", "localhost/varve", "build it with `make image`, push it to your registry, and put that name here").
		schema("minLength: 1")
	l.value("image.tag", "dev", "").schema("type: [string, number], minLength: 1")
	l.value("image.digest", `""`, "sha256:...").schema(`pattern: "^(sha256:[0-9a-f]{64})?$"`)
	l.value("image.useDigest", "true", "false: use the tag, even if there is a digest")
	l.value("image.override", `""`, "the whole name, in place of repository, tag and digest")
	l.value("image.pullPolicy", "IfNotPresent", "").schema("enum: [Always, IfNotPresent, Never]")
	l.value("imagePullSecrets", "[]", "such as [{name: registry}]").
		schema("items: {type: object, required: [name], properties: {name: {type: string}}, additionalProperties: false}")
	l.value("namespaceOverride", `""`, `"": the namespace of the release`)
	l.value("commonLabels", "{}", "for all objects").schema(isLabels)
	l.value("annotations", "{}", "for the DaemonSets").schema(isTexts)
	l.value("podLabels", "{}", "").schema(isLabels)
	l.value("podAnnotations", "{}", "").schema(isTexts)
	l.group("serviceAccounts.cilium", "the agent's account, under Cilium's key")
	l.value("serviceAccounts.cilium.annotations", "{}", "").schema(isTexts)
	l.value("resources", "{requests: {cpu: 100m}}",
		"for the agent. The default request for memory is 256Mi plus bpf.memoryRequestMiB, or 256Mi below a limit. "+
			"Without a request for CPU, pods start very slowly on a busy node").
		schema(isResources)
	l.value("initResources", "{}", "").schema(isResources).needs("bpf.autoMount.enabled=true")
	l.value("priorityClassName", "system-node-critical", "")
	l.value("tolerations", "[{operator: Exists}]", "").schema(isObjects)
	l.value("nodeSelector", "{kubernetes.io/os: linux}", "").schema(`additionalProperties: {type: [string, "null"]}`)
	l.value("affinity", "{}", "").schema("additionalProperties: false, properties: {nodeAffinity: {}, podAffinity: {}, podAntiAffinity: {}}")
	l.value("updateStrategy", "{type: RollingUpdate, rollingUpdate: {maxUnavailable: 1}}",
		"of the agents; OnDelete also holds for the proxies").
		schema("additionalProperties: false, properties: {type: {enum: [RollingUpdate, OnDelete, null]}, rollingUpdate: {}}")
	l.value("minReadySeconds", "0", "")
	l.value("terminationGracePeriodSeconds", "15", "")
	l.value("dnsPolicy", `""`,
		`of the agent's pod; the agent finds Services with each. "": Default, unless extra containers may need the cluster's DNS`).
		schema(`enum: ["", ClusterFirstWithHostNet, ClusterFirst, Default]`)
	l.value("podSecurityContext", "{}", "added to the profiles of AppArmor and SELinux that varve needs").schema("type: [object]")
	l.value("startupProbe.periodSeconds", "2", "").schema(isPositive)
	l.value("startupProbe.failureThreshold", "150", "").schema(isPositive)
	l.value("livenessProbe.periodSeconds", "30", "").schema(isPositive)
	l.value("livenessProbe.failureThreshold", "10", "").schema(isPositive)
	l.value("readinessProbe.periodSeconds", "5", "").schema(isPositive)
	l.value("readinessProbe.failureThreshold", "3", "").schema(isPositive)
	l.value("extraConfig", "{}",
		"flags of the agent for timers, lifetimes of flows and snapshots, such as leader-timeout: 1s or bpf-ct-timeout-regular-tcp: 6h").
		schema(l.extraConfigSchema())
	l.value("extraArgs", "[]", "for `varve agent`; the chart does not check them").schema("items: {type: [string, number]}")
	l.value("extraEnv", "[]",
		"for the agent; the DNS proxy gets those that are neither from a Secret nor for a cloud, such as AWS_*").schema(isNamed)
	l.value("extraVolumes", "[]", "").schema(isNamed)
	l.value("extraVolumeMounts", "[]", "for the agent").schema("items: {type: object, required: [name, mountPath]}")
	l.value("extraHostPathMounts", "[]", "for the agent: {name, hostPath, mountPath}, and perhaps hostPathType, readOnly, mountPropagation").
		schema(isHostPathMounts)
	l.value("extraInitContainers", "[]", "").schema(isNamed)
	l.value("extraContainers", "[]", "").schema(isNamed)
	l.group("uninstall", "what `helm uninstall` does on each node")
	l.value("uninstall.cleanup", "true", "remove interfaces, eBPF programs, rules and the CNI plugin, so that another CNI can take over")
	l.value("uninstall.deleteHistory", "false", "also delete /var/lib/varve, with the log").needs("uninstall.cleanup=true")
}
