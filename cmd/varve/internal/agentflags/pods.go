package agentflags

import "github.com/varve-net/varve/internal/kit/setting"

const (
	isLabels         = setting.IsTexts + ", propertyNames: {not: {const: k8s-app}}" // the DaemonSet selects its pods by k8s-app
	isNamed          = "items: {type: object, required: [name]}"
	isHostPathMounts = `items: {type: object, required: [name, hostPath, mountPath], additionalProperties: false,
		properties: {name: {}, hostPath: {}, hostPathType: {}, mountPath: {}, readOnly: {}, mountPropagation: {}}}`
)

// addPods adds the values of the chart that describe its pods. It comes last, since extraConfig names earlier flags.
func addPods(l *setting.List) {
	l.Under(setting.Pods)
	l.Value("image.repository", "localhost/varve", "build it with `make image`, push it to your registry, and put that name here").
		Schema("minLength: 1")
	l.Value("image.tag", "dev", "").Schema("type: [string, number], minLength: 1")
	l.Value("image.digest", `""`, "sha256:...").Schema(`pattern: "^(sha256:[0-9a-f]{64})?$"`)
	l.Value("image.useDigest", "true", "false: use the tag, even if there is a digest")
	l.Value("image.override", `""`, "the whole name, in place of repository, tag and digest")
	l.Value("image.pullPolicy", "IfNotPresent", "").Schema("enum: [Always, IfNotPresent, Never]")
	l.Value("imagePullSecrets", "[]", "such as [{name: registry}]").
		Schema("items: {type: object, required: [name], properties: {name: {type: string}}, additionalProperties: false}")
	l.Value("namespaceOverride", `""`, `"": the namespace of the release`)
	l.Value("commonLabels", "{}", "for all objects").Schema(isLabels)
	l.Value("annotations", "{}", "for the DaemonSets").Schema(setting.IsTexts)
	l.Value("podLabels", "{}", "").Schema(isLabels)
	l.Value("podAnnotations", "{}", "").Schema(setting.IsTexts)
	l.Group("serviceAccounts.cilium", "the agent's account, under Cilium's key")
	l.Value("serviceAccounts.cilium.annotations", "{}", "such as eks.amazonaws.com/role-arn, which gives an IAM role to every node").
		Schema(setting.IsTexts)
	l.Value("resources", "{requests: {cpu: 100m}}",
		"for the agent. The default request for memory is 256Mi plus bpf.memoryRequestMiB, or 256Mi below a limit. "+
			"Without a request for CPU, pods start very slowly on a busy node").
		Schema(setting.IsResources)
	l.Value("initResources", "{}", "").Schema(setting.IsResources).Needs("bpf.autoMount.enabled=true")
	l.Value("priorityClassName", "system-node-critical", "")
	l.Value("tolerations", "[{operator: Exists}]", "").Schema(setting.IsObjects)
	l.Value("nodeSelector", "{kubernetes.io/os: linux}", "").Schema(`additionalProperties: {type: [string, "null"]}`)
	l.Value("affinity", "{}", "").Schema("additionalProperties: false, properties: {nodeAffinity: {}, podAffinity: {}, podAntiAffinity: {}}")
	l.Value("updateStrategy", "{type: RollingUpdate, rollingUpdate: {maxUnavailable: 1}}",
		"of the agents; OnDelete also holds for the proxies").
		Schema("additionalProperties: false, properties: {type: {enum: [RollingUpdate, OnDelete, null]}, rollingUpdate: {}}")
	l.Value("minReadySeconds", "0", "")
	l.Value("terminationGracePeriodSeconds", "15", "")
	l.Value("dnsPolicy", `""`,
		`of the agent's pod; the agent finds Services with each. "": Default, unless extra containers may need the cluster's DNS`).
		Schema(`enum: ["", ClusterFirstWithHostNet, ClusterFirst, Default]`)
	l.Value("podSecurityContext", "{}", "added to the profiles of AppArmor and SELinux that varve needs").Schema("type: [object]")
	l.Value("startupProbe.periodSeconds", "2", "").Schema(setting.IsPositive)
	l.Value("startupProbe.failureThreshold", "150", "").Schema(setting.IsPositive)
	l.Value("livenessProbe.periodSeconds", "30", "").Schema(setting.IsPositive)
	l.Value("livenessProbe.failureThreshold", "10", "").Schema(setting.IsPositive)
	l.Value("readinessProbe.periodSeconds", "5", "").Schema(setting.IsPositive)
	l.Value("readinessProbe.failureThreshold", "3", "").Schema(setting.IsPositive)
	l.Value("extraConfig", "{}",
		"flags of the agent for timers, lifetimes of flows and snapshots, such as leader-timeout: 1s or bpf-ct-timeout-regular-tcp: 6h").
		Schema(l.ExtraConfigSchema())
	l.Value("extraArgs", "[]", "for `varve agent`; the chart does not check them").Schema("items: {type: [string, number]}")
	l.Value("extraEnv", "[]",
		"for the agent; the DNS proxy gets those that are neither from a Secret nor for a cloud, such as AWS_*").Schema(isNamed)
	l.Value("extraVolumes", "[]", "").Schema(isNamed)
	l.Value("extraVolumeMounts", "[]", "for the agent").Schema("items: {type: object, required: [name, mountPath]}")
	l.Value("extraHostPathMounts", "[]", "for the agent: {name, hostPath, mountPath}, and perhaps hostPathType, readOnly, mountPropagation").
		Schema(isHostPathMounts)
	l.Value("extraInitContainers", "[]", "").Schema(isNamed)
	l.Value("extraContainers", "[]", "").Schema(isNamed)
	l.Group("uninstall", "what `helm uninstall` does on each node")
	l.Value("uninstall.cleanup", "true", "remove interfaces, eBPF programs, rules and the CNI plugin, so that another CNI can take over")
	l.Value("uninstall.deleteHistory", "false", "also delete /var/lib/varve, with the log").Needs("uninstall.cleanup=true")
}
