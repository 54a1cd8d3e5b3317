package monitoring

import "fmt"

// instanceFilter selects the nodes that are chosen in the dashboard.
const instanceFilter = `instance=~"$instance"`

func rate(metric, by, where string) string {
	if where != "" {
		where = "," + where
	}
	return fmt.Sprintf("sum by (%s) (rate(%s{%s%s}[5m]))", by, metric, instanceFilter, where)
}

func quantile(q float64, metric, where string) string {
	return fmt.Sprintf("histogram_quantile(%g, %s)", q, rate(metric+"_bucket", "le", where))
}

func quantiles(metric, where string) []Query {
	return []Query{{quantile(0.5, metric, where), "half"}, {quantile(0.99, metric, where), "99 of 100"}}
}

// sparseQuantile returns a query for quantiles of something that may not happen for hours. If it did not happen
// lately, the quantile is for the whole time since the start.
func sparseQuantile(q float64, metric, where, legend string) Query {
	selector := instanceFilter
	if where != "" {
		selector += "," + where
	}
	return Query{fmt.Sprintf("%s >= 0 or histogram_quantile(%g, sum by (le) (%s_bucket{%s}))", quantile(q, metric, where), q, metric, selector), legend}
}

// Dashboards returns all dashboards.
func Dashboards() []Dashboard {
	return []Dashboard{cluster(), monitoringNode(), dns(), policies(), flows(), traffic()}
}

func cluster() Dashboard {
	number := func(title, help, expr string) Panel {
		return Panel{Title: title, Help: help, Number: true, Queries: []Query{{expr, ""}}}
	}
	return Dashboard{UID: "varve-cluster", Title: "varve / cluster", Served: "varve_build_info", Rows: []Row{
		{"Now", []Panel{
			number("Nodes", "All nodes of the cluster", "max(varve_nodes_all_num)"),
			number("Nodes that answer", "", "count(varve_build_info)"),
			number("Containers", "", "sum(varve_endpoint_state)"),
			number("Policies", "", "max(varve_policy)"),
			number("Identities", "Different sets of labels", `max(varve_identity{type="cluster_local"})`),
			number("Checks that fail", "`varve status` on the node says why", "count(varve_health == 0) or vector(0)"),
		}},
		{"Traffic", []Panel{
			{Title: "Forwarded packets", Unit: "pps", Queries: []Query{{rate("varve_forward_count_total", "instance", ""), "{{instance}}"}}},
			{Title: "Dropped packets", Help: "By reason; `varve ui` shows which containers", Unit: "pps", Queries: []Query{{rate("varve_drop_count_total", "reason", "") + " > 0 or vector(0)", "{{reason}}"}}},
		}},
		{"The log", []Panel{
			{Title: "Events", Unit: "ops", Queries: []Query{{rate("varve_log_append_total", "outcome", ""), "{{outcome}}"}}},
			{Title: "Time to record an event", Unit: "s", Queries: []Query{sparseQuantile(0.5, "varve_log_commit_seconds", "", "half"), sparseQuantile(0.99, "varve_log_commit_seconds", "", "99 of 100")}},
			{Title: "Events that nodes are behind", Help: "Newest revision of all nodes minus the node's own", Queries: []Query{{"scalar(max(varve_log_revision)) - varve_log_revision{" + instanceFilter + "}", "{{instance}}"}}},
		}},
	}}
}

func monitoringNode() Dashboard {
	return Dashboard{UID: "varve-node", Title: "varve / node", Served: "varve_build_info", Rows: []Row{
		{"Health", []Panel{
			{Title: "Checks", Help: "1: holds, 0: fails", Queries: []Query{{"min by (check) (varve_health{" + instanceFilter + "})", "{{check}}"}}},
			{Title: "Containers by state", Queries: []Query{{"sum by (endpoint_state) (varve_endpoint_state{" + instanceFilter + "})", "{{endpoint_state}}"}}},
		}},
		{"Datapath", []Panel{
			{Title: "Forwarded bytes", Unit: "Bps", Queries: []Query{{rate("varve_forward_bytes_total", "direction", ""), "{{direction}}"}}},
			{Title: "How full BPF maps are", Unit: "percentunit", Queries: []Query{{"max by (map_name) (varve_bpf_map_pressure{" + instanceFilter + "})", "{{map_name}}"}}},
			{Title: "Source ports taken for one destination", Unit: "percentunit", Queries: []Query{{"max by (type) (varve_nat_port_pressure{" + instanceFilter + "})", "{{type}}"}}},
			{Title: "Rows written", Unit: "ops", Queries: []Query{{rate("varve_bpf_map_ops_total", "map_name, operation", ""), "{{map_name}} {{operation}}"}}},
		}},
		{"Kernel and log agree", []Panel{
			{Title: "Comparisons", Unit: "ops", Queries: []Query{{rate("varve_nodes_all_datapath_validations_total", "instance", ""), "{{instance}}"}}},
			{Title: "Rows that others changed, and that were repaired", Queries: []Query{{"sum by (map_name) (increase(varve_map_drift_repaired_total{" + instanceFilter + "}[5m]))", "{{map_name}}"}}},
			{Title: "Digests that did not match", Queries: []Query{{"sum by (digest) (increase(varve_digest_mismatch_total{" + instanceFilter + "}[5m]))", "{{digest}}"}}},
		}},
		{"The agent", []Panel{
			{Title: "Memory", Unit: "bytes", Queries: []Query{{"process_resident_memory_bytes{" + instanceFilter + "} and on (instance) varve_build_info", "{{instance}}"}}},
			{Title: "Processor", Unit: "percentunit", Queries: []Query{{"rate(process_cpu_seconds_total{" + instanceFilter + "}[5m]) and on (instance) varve_build_info", "{{instance}}"}}},
			{Title: "History and flow record", Unit: "bytes", Queries: []Query{{"varve_log_history_bytes{" + instanceFilter + "}", "history {{instance}}"}, {"varve_flow_store_bytes{" + instanceFilter + "}", "flows {{instance}}"}}},
		}},
	}}
}

func dns() Dashboard {
	return Dashboard{UID: "varve-dns", Title: "varve / DNS", Served: "varve_fqdn_active_names", Rows: []Row{
		{"Questions", []Panel{
			{Title: "Verdicts of policy", Unit: "ops", Queries: []Query{{rate("varve_policy_l7_total", "rule", ""), "{{rule}}"}}},
			{Title: "Time until a server answered", Unit: "s", Queries: quantiles("varve_proxy_upstream_reply_seconds", "")},
			{Title: "Time from then until the container got the answer", Unit: "s", Queries: quantiles("varve_proxy_datapath_update_seconds", "")},
		}},
		{"Names", []Panel{
			{Title: "Known", Queries: []Query{{"sum(varve_fqdn_active_names{" + instanceFilter + "})", "names"}, {"sum(varve_fqdn_active_ips{" + instanceFilter + "})", "addresses"}}},
			{Title: "Removed addresses", Unit: "ops", Queries: []Query{{rate("varve_fqdn_gc_deletions_total", "instance", ""), "{{instance}}"}}},
			{Title: "Answers that came too late or were refused", Unit: "ops", Queries: []Query{
				{rate("varve_proxy_datapath_update_timeout_total", "instance", ""), "late {{instance}}"}, {rate("varve_fqdn_over_share_total", "instance", ""), "over share {{instance}}"},
			}},
		}},
	}}
}

func policies() Dashboard {
	return Dashboard{UID: "varve-policy", Title: "varve / policy", Served: "varve_build_info", Rows: []Row{
		{"Changes", []Panel{
			{Title: "Time until a change is in force", Unit: "s", Queries: []Query{sparseQuantile(0.5, "varve_policy_implementation_delay", "", "half"), sparseQuantile(0.99, "varve_policy_implementation_delay", "", "99 of 100")}},
			{Title: "Time to compute and to write", Unit: "s", Queries: []Query{
				sparseQuantile(0.99, "varve_endpoint_regeneration_time_stats_seconds", `scope="policyCalculation"`, "compute"),
				sparseQuantile(0.99, "varve_endpoint_regeneration_time_stats_seconds", `scope="mapSync"`, "write"),
			}},
			{Title: "Last change in force", Help: "Its revision in the log", Queries: []Query{{"varve_policy_max_revision{" + instanceFilter + "}", "{{instance}}"}}},
		}},
		{"Verdicts", []Panel{
			{Title: "Dropped by policy", Unit: "pps", Queries: []Query{{rate("varve_drop_count_total", "reason, direction", `reason=~"policy .*"`), "{{reason}}, {{direction}}"}}},
			{Title: "Allowed only because of audit mode", Unit: "ops", Queries: []Query{{rate("varve_policy_audit_count_total", "reason, direction", ""), "{{reason}}, {{direction}}"}}},
		}},
	}}
}
