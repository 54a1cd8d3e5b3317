package metrics

import "github.com/prometheus/client_golang/prometheus"

// BGPSession is the state of a session with a router.
type BGPSession struct {
	Instance, Peer, Address string
	Established             bool
	// BFD says that the session should have BFD.
	BFD, BFDUp bool
	Families   []BGPFamily
}

// BGPFamily counts the routes of a session in the family "ipv4" or "ipv6".
type BGPFamily struct {
	Name                 string
	Advertised, Received uint64
}

var (
	descBGPSession = desc("bgp_control_plane_session_state",
		"1 if the session with a peer is established, else 0.", "vrouter", "peer", "neighbor")
	descBGPBFD = desc("bgp_control_plane_bfd_state",
		"1 if BFD with a peer is up, else 0. Only for peers with BFD.", "vrouter", "peer", "neighbor")
	descBGPAdvertised = desc("bgp_control_plane_advertised_routes",
		"Routes that a BGP peer has got. vrouter is the instance, neighbor the peer's address.", "vrouter", "peer", "neighbor", "afi")
	descBGPReceived = desc("bgp_control_plane_received_routes",
		"Routes that a peer has sent. They are not used.", "vrouter", "peer", "neighbor", "afi")
)

func collectBGP(sessions []BGPSession, ch chan<- prometheus.Metric) {
	number := map[bool]uint64{true: 1}
	for _, s := range sessions {
		gauge := func(d *prometheus.Desc, v uint64, more ...string) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v), append([]string{s.Instance, s.Peer, s.Address}, more...)...)
		}
		gauge(descBGPSession, number[s.Established])
		if s.BFD {
			gauge(descBGPBFD, number[s.BFDUp])
		}
		for _, f := range s.Families {
			gauge(descBGPAdvertised, f.Advertised, f.Name)
			gauge(descBGPReceived, f.Received, f.Name)
		}
	}
}
