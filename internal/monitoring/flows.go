package monitoring

// flows needs the settings that docs/reference/metrics.md recommends for the metrics of flows.
func flows() Dashboard {
	const (
		client = "source_namespace, source_workload"
		server = "destination_namespace, destination_workload"

		clientName = "{{source_namespace}}/{{source_workload}}"
		serverName = "{{destination_namespace}}/{{destination_workload}}"
	)
	top := func(title, help, metric, by, where, legend string) Panel {
		return Panel{Title: title, Help: help, Unit: "ops", Queries: []Query{{"topk(10, " + rate(metric, by, where) + ")", legend}}}
	}
	return Dashboard{UID: "varve-flows", Title: "varve / flows", Served: "varve_flow_metrics_overflow_total", Rows: []Row{
		{"Flows and drops", []Panel{
			top("Flows by namespace", "Needs the setting hubble-metrics", "hubble_flows_processed_total",
				"source_namespace, verdict", "", "{{source_namespace}} {{verdict}}"),
			top("Drops by workload", "With denied requests and refused names; `varve ui` shows why",
				"hubble_drop_total", client+", "+server+", reason", "", clientName+" to "+serverName+": {{reason}}"),
			top("Events above the limit of series", "Choose fewer labels if this is not 0",
				"varve_flow_metrics_overflow_total", "metric", "", "{{metric}}"),
		}},
		{"DNS", []Panel{
			top("Questions", "", "hubble_dns_queries_total", client, "", clientName),
			top("Refused by policy", "", "hubble_dns_queries_total", client, `rcode="Policy denied"`, clientName),
			top("Answers", "By the workload that got them", "hubble_dns_responses_total", server+", rcode", "", serverName+": {{rcode}}"),
		}},
		{"HTTP", []Panel{
			top("Requests", "", "hubble_http_requests_total", server, "", serverName),
			top("Denied and failed requests", "Status 403 and 5xx", "hubble_http_requests_total",
				server+", status", `status=~"403|5.."`, serverName+": {{status}}"),
			{Title: "Time until the response, 99 of 100", Unit: "s", Queries: []Query{
				{"topk(10, histogram_quantile(0.99, " + rate("hubble_http_request_duration_seconds_bucket", "le, "+server, "") + "))", serverName},
			}},
		}},
	}}
}
