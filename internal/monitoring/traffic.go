package monitoring

func traffic() Dashboard {
	const (
		pair     = "source_namespace, source_workload, destination_namespace, destination_workload"
		pairName = "{{source_namespace}}/{{source_workload}} to {{destination_namespace}}/{{destination_workload}}"
	)
	top := func(title, help, unit, metric, where string) Panel {
		return Panel{Title: title, Help: help, Unit: unit, Queries: []Query{{"topk(10, " + rate(metric, pair, where) + ")", pairName}}}
	}
	zones := Query{rate("varve_traffic_zone_bytes_total", "from_zone, to_zone", ""), "{{from_zone}} to {{to_zone}}"}
	return Dashboard{UID: "varve-traffic", Title: "varve / traffic", Served: "varve_flow_store_bytes", Rows: []Row{
		{"Top talkers", []Panel{
			top("Bytes that clients send", "", "Bps", "varve_traffic_bytes_total", `direction="sent"`),
			top("Bytes that clients receive", "", "Bps", "varve_traffic_bytes_total", `direction="received"`),
			top("Packets", "In both directions", "pps", "varve_traffic_packets_total", ""),
		}},
		{"Zones and stalls", []Panel{
			{Title: "Bytes by zones", Help: "Needs nodes with zones", Unit: "Bps", Queries: []Query{zones}},
			top("Connections that stall", "`varve audit outages` says why", "ops", "varve_traffic_stalls_total", ""),
		}},
	}}
}
