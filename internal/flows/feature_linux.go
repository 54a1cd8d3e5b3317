package flows

import (
	"time"

	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

// Agent registers the settings and metrics of the flow record.
func (Feature) Agent() node.Hooks {
	return node.Hooks{
		Settings: addSettings,
		Check:    checkSettings,
		Metrics:  declareMetrics,
		Scrape:   scrape,
	}
}

func declareMetrics(m *metrics.Metrics) {
	m.Declare(descBytes, descEvents, descMissing, descOldest)
	m.Declare(descTrafficBytes, descTrafficPackets, descTrafficStalls, descZoneBytes)
}

func addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Flows)
	l.Group("hubble", "each agent answers Hubble's clients for the whole cluster, so there is no relay; see docs/operations/web-ui.md")
	l.Value("hubble.enabled", "true", "false: record no flows")
	l.Group("hubble.record", "of flows, on each node").Needs("hubble.enabled=true")
	l.Add(&c.FlowStoreMaxBytes, "flow-store-max-bytes", DefaultMaxBytes,
		"largest `size` of the flow record that varve observe reads, in bytes or such as 500MiB (0: record no flows)").
		Helm("hubble.record.maxBytes").Comment("largest size, in bytes or such as 500MiB").
		Example(1073741824).Schema(setting.IsSize + ", minimum: 1048576").Recorder()
	l.Add(&c.FlowStoreMaxAge, "flow-store-max-age", DefaultMaxAge,
		"how long the details of flows are kept; summaries stay for at least 35 days, unless this is below 7 days").
		Helm("hubble.record.maxAge").Example("24h").Recorder()
}

// minFlowStoreBytes is the smallest flow record. A sixteenth of it is enough for the flows of a few busy
// seconds.
const minFlowStoreBytes = 1 << 20

func checkSettings(c *node.Config, p *setting.Problems) {
	p.Refuse(c.FlowStoreMaxBytes != 0 && c.FlowStoreMaxBytes < minFlowStoreBytes,
		"flow-store-max-bytes: %d; give at least %d, or 0 to record no flows", c.FlowStoreMaxBytes, minFlowStoreBytes)
	p.Refuse(c.FlowStoreMaxBytes != 0 && c.FlowStoreMaxAge < time.Minute,
		"flow-store-max-age: %s; give at least 1m, or set flow-store-max-bytes to 0 to record no flows", c.FlowStoreMaxAge)
}

var (
	descBytes  = metrics.Gauge("flow_store_bytes", "Size of the files of the flow record (varve observe).")
	descEvents = metrics.Counter("flow_store_events_total",
		"Events that were added to the flow record since the agent's start.")
	descMissing = metrics.Gauge("flow_store_missing_events",
		"Events that are missing in the flow record. lost: the ring buffer was full. overflowed: one container had too "+
			"many different flows within five seconds.", "reason")
	descOldest = metrics.Gauge("flow_store_oldest_timestamp_seconds",
		"Time of the oldest entry in the flow record, in seconds since the Unix epoch.")
)

func scrape(n *node.Agent, s metrics.Scrape) {
	store := n.Use[*Store]()
	if store == nil {
		return
	}
	scrapeTotals(store, s)
	st := store.Stats()
	s.Set(descBytes, float64(st.Bytes))
	s.Set(descEvents, float64(st.Observed))
	s.Set(descMissing, float64(st.Lost), "lost")
	s.Set(descMissing, float64(st.Overflowed), "overflowed")
	if st.FromNS != 0 {
		s.Set(descOldest, float64(st.FromNS)/1e9)
	}
}
