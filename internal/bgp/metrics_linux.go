package bgp

import (
	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

var (
	descBGPSession = metrics.Gauge("bgp_control_plane_session_state",
		"1 if the session with a peer is established, else 0.", "vrouter", "peer", "neighbor")
	descBGPBFD = metrics.Gauge("bgp_control_plane_bfd_state",
		"1 if BFD with a peer is up, else 0. Only for peers with BFD.", "vrouter", "peer", "neighbor")
	descBGPAdvertised = metrics.Gauge("bgp_control_plane_advertised_routes",
		"Routes that a BGP peer has got. vrouter is the instance, neighbor the peer's address.", "vrouter", "peer", "neighbor", "afi")
	descBGPReceived = metrics.Gauge("bgp_control_plane_received_routes",
		"Routes that a peer has sent. They are not used.", "vrouter", "peer", "neighbor", "afi")
)

// DeclareSeries adds the metrics of BGP to those of an agent.
func DeclareSeries(m *metrics.Metrics) {
	m.Declare(descBGPSession, descBGPBFD, descBGPAdvertised, descBGPReceived)
}

// Scrape gives the state of each session.
func (b *BGP) Scrape(scrape metrics.Scrape) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.states(b.status) {
		pb := sessionPB(s)
		scrape.SetBool(descBGPSession, s.State == speakerlink.Established, s.Instance, s.Peer, pb.Address)
		if s.BFD != (speakerlink.BFD{}) {
			scrape.SetBool(descBGPBFD, s.BFDState == "up", s.Instance, s.Peer, pb.Address)
		}
		for _, f := range pb.Families {
			scrape.Set(descBGPAdvertised, float64(f.Advertised), s.Instance, s.Peer, pb.Address, f.Family)
			scrape.Set(descBGPReceived, float64(f.Received), s.Instance, s.Peer, pb.Address, f.Family)
		}
	}
}
