package service

import (
	"math/big"

	"github.com/varve-net/varve/internal/kit/metrics"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	descPoolAvailable = metrics.Gauge("lbipam_ips_available", "Addresses of a pool that no service has.", "pool")
	descPoolUsed      = metrics.Gauge("lbipam_ips_used", "Addresses of a pool that a service has.", "pool")
	descUnsatisfied   = metrics.Gauge("lbipam_services_unsatisfied", "Services that lack an address of a pool.")
)

func declareSeries(m *metrics.Metrics) { m.Declare(descPoolAvailable, descPoolUsed, descUnsatisfied) }

func scrape(_ *node.Agent, s metrics.Scrape) {
	s.Set(descUnsatisfied, float64(len(s.View.WaitingServices())))
	for pool := range s.View.VIPConfigs(eventpb.EdgeKind_ADDRESS_POOL) {
		total, used := s.View.PoolUsage(pool)
		free, _ := total.Sub(total, big.NewInt(int64(used))).Float64()
		s.Set(descPoolAvailable, free, pool.Set.Ref.Name)
		s.Set(descPoolUsed, float64(used), pool.Set.Ref.Name)
	}
}
