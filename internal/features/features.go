// Package features has the list of all features.
package features

import (
	"github.com/varve-net/varve/internal/access/accessfeature"
	"github.com/varve-net/varve/internal/archive/archivefeature"
	"github.com/varve-net/varve/internal/audit/auditfeature"
	"github.com/varve-net/varve/internal/backup/backupfeature"
	"github.com/varve-net/varve/internal/bgp/bgpfeature"
	"github.com/varve-net/varve/internal/bugtool/bugtoolfeature"
	"github.com/varve-net/varve/internal/clustermesh/clustermeshfeature"
	"github.com/varve-net/varve/internal/cni/cnifeature"
	"github.com/varve-net/varve/internal/connectivity/connectivityfeature"
	"github.com/varve-net/varve/internal/demo/demofeature"
	"github.com/varve-net/varve/internal/doctor/doctorfeature"
	"github.com/varve-net/varve/internal/encryption/encryptionfeature"
	"github.com/varve-net/varve/internal/endpoint/endpointfeature"
	"github.com/varve-net/varve/internal/events/eventsfeature"
	"github.com/varve-net/varve/internal/flows/flowsfeature"
	"github.com/varve-net/varve/internal/gitops/gitopsfeature"
	"github.com/varve-net/varve/internal/hubble/hubblefeature"
	"github.com/varve-net/varve/internal/ipam/ipamfeature"
	"github.com/varve-net/varve/internal/jetstream/jetstreamfeature"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kubernetes/kubernetesfeature"
	"github.com/varve-net/varve/internal/l2/l2feature"
	"github.com/varve-net/varve/internal/login/loginfeature"
	"github.com/varve-net/varve/internal/migrate/migratefeature"
	"github.com/varve-net/varve/internal/monitoring/monitoringfeature"
	"github.com/varve-net/varve/internal/networking/networkingfeature"
	"github.com/varve-net/varve/internal/nodes/nodesfeature"
	"github.com/varve-net/varve/internal/past/pastfeature"
	"github.com/varve-net/varve/internal/policies/policiesfeature"
	"github.com/varve-net/varve/internal/proxy/proxyfeature"
	"github.com/varve-net/varve/internal/reconcile/reconcilefeature"
	"github.com/varve-net/varve/internal/recorder/recorderfeature"
	"github.com/varve-net/varve/internal/replay/replayfeature"
	"github.com/varve-net/varve/internal/restore/restorefeature"
	"github.com/varve-net/varve/internal/service/servicefeature"
	"github.com/varve-net/varve/internal/sqltable/sqltablefeature"
	"github.com/varve-net/varve/internal/status/statusfeature"
	"github.com/varve-net/varve/internal/subscription/subscriptionfeature"
	"github.com/varve-net/varve/internal/traffic/trafficfeature"
	"github.com/varve-net/varve/internal/ui/uifeature"
	"github.com/varve-net/varve/internal/upgrades/upgradesfeature"
	"github.com/varve-net/varve/internal/witnesses/witnessesfeature"
)

// All returns the features in the order in which they register. Each comes after those whose values it uses in Agent
// or in Provide. For Routes and Commands the order does not matter.
func All() []feature.Feature {
	return []feature.Feature{
		nodesfeature.Feature{},
		proxyfeature.Feature{},
		encryptionfeature.Feature{},
		servicefeature.Feature{},
		l2feature.Feature{},
		bgpfeature.Feature{},
		networkingfeature.Feature{},
		clustermeshfeature.Feature{},
		endpointfeature.Feature{},
		ipamfeature.Feature{},
		cnifeature.Feature{},
		doctorfeature.Feature{},
		kubernetesfeature.Feature{},
		reconcilefeature.Feature{},
		flowsfeature.Feature{},
		hubblefeature.Feature{},
		statusfeature.Feature{},
		witnessesfeature.Feature{},
		pastfeature.Feature{},
		archivefeature.Feature{},
		jetstreamfeature.Feature{},
		backupfeature.Feature{},
		policiesfeature.Feature{},
		upgradesfeature.Feature{},
		eventsfeature.Feature{},
		uifeature.Feature{},
		loginfeature.Feature{},
		auditfeature.Feature{},
		accessfeature.Feature{},
		gitopsfeature.Feature{},
		replayfeature.Feature{},
		restorefeature.Feature{},
		subscriptionfeature.Feature{},
		sqltablefeature.Feature{},
		trafficfeature.Feature{},
		bugtoolfeature.Feature{},
		connectivityfeature.Feature{},
		demofeature.Feature{},
		migratefeature.Feature{},
		monitoringfeature.Feature{},
		recorderfeature.Feature{},
	}
}
