package metrics

import (
	"math/big"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	descPoolAvailable = desc("lbipam_ips_available", "Addresses of a pool that no service has.", "pool")
	descPoolUsed      = desc("lbipam_ips_used", "Addresses of a pool that a service has.", "pool")
	descUnsatisfied   = desc("lbipam_services_unsatisfied", "Services that lack an address of a pool.")
)

func collectPools(view fsm.View, gauge func(*prometheus.Desc, float64, ...string)) {
	gauge(descUnsatisfied, float64(len(view.WaitingServices())))
	for pool := range view.VIPConfigs(eventpb.EdgeKind_ADDRESS_POOL) {
		total, used := view.PoolUsage(pool)
		free, _ := total.Sub(total, big.NewInt(int64(used))).Float64()
		gauge(descPoolAvailable, free, pool.Set.Ref.Name)
		gauge(descPoolUsed, float64(used), pool.Set.Ref.Name)
	}
}
