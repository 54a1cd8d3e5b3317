package audit

import (
	"context"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/audit/auditcmd"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/witnesses"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the auditor, and the planner of undos.
func (Feature) Provide(a *feature.API) {
	auditor := &Auditor{Past: a.Past, DNSNameError: a.DNSNameError}
	if a.NoServices {
		auditor.KubeProxyNode = a.Node
	}
	a.Provide(auditor)
	_, orchestrated := a.Find[endpoint.Workloads]()
	a.Provide(&UndoService{Auditor: auditor, Records: a.Past, States: a.States, View: a.Log.View, Orchestrated: orchestrated})
}

// Routes adds the services for audits and outages.
func (Feature) Routes(a *feature.API) {
	waiter, _ := a.Find[ConnectionWaiter]()
	audits := &APIService{
		Node:          a.Node,
		TunnelPort:    a.TunnelPort,
		Log:           a.Log,
		Past:          a.Past,
		Enforced:      a.Enforced,
		ReplayCluster: a.Use[clusterReplayer]().ReplayCluster,
		Evidence: &ConnectionReader{
			Node:       a.Node,
			Log:        a.Log,
			Records:    a.Use[*flows.ClusterRecords](),
			OtherNodes: a.OtherNodes,
			Waiter:     waiter,
			Forwarder:  a.Kernel,
			Reached:    a.Reach,
			Probe:      a.Probe,
		},
		Auditor:   a.Use[*Auditor](),
		States:    a.States,
		Witnesses: a.Use[*witnesses.Checker](),
	}
	a.Handle(varvev1connect.NewAuditServiceHandler(audits, a.Options))

	outages := &OutageService{
		States:   a.States,
		Records:  a.Use[*flows.ClusterRecords](),
		AllNodes: a.Use[*flows.GatherNodes](),
		Why:      audits.WhyAt,
		WhyByLog: audits.WhyByLog,
		NextFlip: audits.NextFlipAt,
		Reached:  a.Reach,
	}
	a.Handle(varvev1connect.NewOutageServiceHandler(outages, a.Options))
	a.Provide(outages)

	a.Handle(varvev1connect.NewUndoServiceHandler(a.Use[*UndoService](), a.Options))
}

// clusterReplayer replays the flows of all nodes against other policies.
type clusterReplayer interface {
	ReplayCluster(context.Context, *varvev1.AuditReplayRequest, func(*varvev1.ReplayUpdate)) (*varvev1.AuditReplayResponse, error)
}

// Commands adds `varve audit`.
func (Feature) Commands(c *feature.CLI) {
	c.Add(feature.SectionUses, auditcmd.Audit(c.Conn, c.Out))
}
