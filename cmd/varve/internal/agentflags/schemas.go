package agentflags

// Arguments of Setting.schema that are long, or that several values share.
const (
	isTrue      = "enum: [true]"
	isPositive  = "minimum: 1"
	isPort      = "minimum: 1, maximum: 65535"
	isPath      = "pattern: ^/"
	isDuration  = `pattern: '^([0-9]+d|([0-9]+d)?([0-9]+(\.[0-9]+)?(us|ms|s|m|h))+)$'`
	isSize      = `pattern: '^(-1|(0|[1-9][0-9]*)( ?B|(\.[0-9]+)? ?(k|[KMGT]i?)B?)?)?$'`
	isTimer     = isDuration + `, type: [string, "null"]`
	isLifetime  = `pattern: '^([1-9][0-9]*[dhms]([0-9]+[hms])*)$', type: [string, "null"]`
	isCount     = `type: [integer, string, "null"], minimum: 1, pattern: "^[1-9][0-9]*$"`
	isTexts     = `additionalProperties: {type: [string, number, boolean, "null"]}`
	isLabels    = isTexts + ", propertyNames: {not: {const: k8s-app}}" // the DaemonSet selects its pods by k8s-app
	isObjects   = "items: {type: object}"
	isNamed     = "items: {type: object, required: [name]}"
	isResources = "additionalProperties: false, properties: {requests: {}, limits: {}, claims: {}}"

	isAutoOrBool    = `enum: [auto, true, false, "true", "false"]`
	isCIDRMatchMode = `type: [array, string], pattern: "^((nodes|pods|cilium)([, ]+|$))*$", items: {enum: [nodes, pods, cilium]}`

	// Entries such as eth0, eth+ and !eth1, separated by spaces or commas.
	isDevices = `type: [array, string], pattern: "^ *(!?([^+!$, ]+[+]?|[+])([, ]+|$))*$",
		items: {type: string, pattern: "^(!?([^+!$, ]+[+]?|[+])(,|$))+$"}`
	isMasqConfig = `additionalProperties: false, properties: {
		nonMasqueradeCIDRs: {type: array, items: {type: string, pattern: "^[0-9a-fA-F.:]+/[0-9]+$"}},
		masqLinkLocal: {type: boolean},
		masqLinkLocalIPv6: {type: boolean}}`
	isHostPathMounts = `items: {type: object, required: [name, hostPath, mountPath], additionalProperties: false,
		properties: {name: {}, hostPath: {}, hostPathType: {}, mountPath: {}, readOnly: {}, mountPropagation: {}}}`

	// A test of internal/hubble/flowmetrics compares this pattern with what the agent takes.
	isHubbleMetrics = `items: {type: string, pattern: "^((drop|flow|http|httpV2|tcp|icmp|port-distribution|policy)(:((` + hubbleOption +
		`)(;|$))+)?|dns(:((query|ignoreAAAA|` + hubbleOption +
		`)(;|$))+)?|flows-to-world(:((any-drop|port|syn-only|` + hubbleOption + `)(;|$))+)?)$"}`
	hubbleOption = "(source|destination)(Egress|Ingress)?Context=" + hubbleContext + "([|]" + hubbleContext + ")*" +
		"|labelsContext=" + hubbleLabel + "(," + hubbleLabel + ")*"
	hubbleContext = "(app|dns|identity|ip|namespace|pod|pod-name|pod-short|reserved-identity|workload|workload-name)"
	hubbleLabel   = "((source|destination)_(app|ip|namespace|pod|workload)|traffic_direction)"
)

// extraConfigSchema allows the flags that were added with Setting.extraConfig.
func (l *list) extraConfigSchema() string {
	var properties string
	for _, s := range l.all {
		if s.inExtraConfig {
			properties += s.Flag.Name + ": {" + s.Schema + "}, "
		}
	}
	return "additionalProperties: false, properties: {" + properties + "}"
}
