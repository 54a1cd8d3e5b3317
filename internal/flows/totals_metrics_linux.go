package flows

import (
	"strings"

	"github.com/varve-net/varve/internal/kit/metrics"
)

var (
	descTrafficBytes = metrics.Counter("traffic_bytes_total",
		"Bytes of IP packets that clients have sent to servers, or received from them. One node counts each connection.",
		"source_namespace", "source_workload", "destination_namespace", "destination_workload", "direction")
	descTrafficPackets = metrics.Counter("traffic_packets_total",
		"IP packets that clients have sent to servers, or received from them. One node counts each connection.",
		"source_namespace", "source_workload", "destination_namespace", "destination_workload", "direction")
	descTrafficStalls = metrics.Counter("traffic_stalls_total",
		"Answered connections whose data then went unacknowledged. If both nodes of a connection see that, both count it.",
		"source_namespace", "source_workload", "destination_namespace", "destination_workload")
	descZoneBytes = metrics.Counter("traffic_zone_bytes_total",
		"Bytes of IP packets that went from one zone to the same or another one, whichever end has opened the connection.",
		"from_zone", "to_zone")
)

func scrapeTotals(store *Store, s metrics.Scrape) {
	workloads, zones := store.trafficTotals()
	for pair, total := range workloads {
		ends := append(endLabels(pair.client), endLabels(pair.server)...)
		s.Set(descTrafficStalls, float64(total.stalls), ends...)
		for direction, amount := range map[string]Amount{"sent": total.volume.Sent, "received": total.volume.Received} {
			s.Set(descTrafficBytes, float64(amount.Bytes), append(ends, direction)...)
			s.Set(descTrafficPackets, float64(amount.Packets), append(ends, direction)...)
		}
	}
	bytes := map[[2]string]uint64{}
	for pair, total := range zones {
		bytes[[2]string{pair.client, pair.server}] += total.volume.Sent.Bytes
		bytes[[2]string{pair.server, pair.client}] += total.volume.Received.Bytes
	}
	for fromTo, sum := range bytes {
		s.Set(descZoneBytes, float64(sum), fromTo[:]...)
	}
}

// endLabels returns the namespace and the workload for the result of [endName].
func endLabels(end string) []string {
	if namespace, name, ok := strings.Cut(end, "/"); ok {
		return []string{namespace, name}
	}
	return []string{"", end}
}
