package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/fitness"
	"github.com/varve-net/varve/log/eventpb"
)

// HealthPorts answers external load balancers. They ask each node, at the health check node port
// of a service, whether to send it packets. A port is open as long as a service has it.
type HealthPorts struct {
	Node string
	Log  HealthLog
	// Healthy reports whether this node balances connections at all.
	Healthy func() bool
	// Leaving reports whether this node hands its addresses over. It may be nil.
	Leaving func() bool
	Logger  *slog.Logger

	open map[uint16]*port
	// asked finds the services that have such a port.
	asked *index.Index[fsm.Service]
}

// port is the server of one service.
type port struct {
	service fsm.ServiceRef
	server  *http.Server
}

// listenRetry is how long Ports waits if another program uses a port.
const listenRetry = 10 * time.Second

// Run serves until ctx ends.
func (p *HealthPorts) Run(ctx context.Context) {
	p.open = map[uint16]*port{}
	p.asked = index.Services(func(x *fsm.Service) bool {
		return x.Set.HealthCheckNodePort != 0 && x.Set.ExternalLocal && x.Set.Type == eventpb.ServiceType_LOAD_BALANCER && x.Balanced()
	})
	defer func() {
		for _, o := range p.open {
			o.server.Close()
		}
	}()
	var seen fsm.View
	for {
		changed, view := p.Log.Changed(), p.Log.View()
		var again <-chan time.Time
		if !mayChangeTargets(seen, view) || p.updateListeners(ctx, view) {
			seen = view
		} else {
			again = time.After(listenRetry)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-again:
		}
	}
}

// updateListeners opens and closes ports. It returns false if a port could not be opened.
func (p *HealthPorts) updateListeners(ctx context.Context, view fsm.View) bool {
	want := map[uint16]fsm.ServiceRef{}
	for _, x := range p.asked.In(view) {
		n := uint16(x.Set.HealthCheckNodePort)
		if _, taken := want[n]; !taken {
			want[n] = x.Ref
		}
	}
	for n, o := range p.open {
		if want[n] != o.service {
			o.server.Close()
			delete(p.open, n)
		}
	}
	all := true
	for n, ref := range want {
		if p.open[n] != nil {
			continue
		}
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprintf(":%d", n))
		if err != nil {
			p.Logger.Warn("external load balancers cannot ask whether this node has backends; is kube-proxy still running?", "service", ref, "port", n, "error", err)
			all = false
			continue
		}
		o := &port{ref, &http.Server{Handler: p.handler(ref), ReadHeaderTimeout: 5 * time.Second}}
		p.open[n] = o
		go func() {
			if err := o.server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
				p.Logger.Warn("health check node port", "service", ref, "port", n, "error", err)
			}
		}()
	}
	return all
}

// answer has the same format as that of kube-proxy.
type answer struct {
	Service struct {
		Namespace string `json:"namespace"`
		Name      string `json:"name"`
	} `json:"service"`
	LocalEndpoints      int  `json:"localEndpoints"`
	ServiceProxyHealthy bool `json:"serviceProxyHealthy"`
	// Reason is set if the node has backends, but others should get the clients.
	Reason string `json:"reason,omitempty"`
}

func (p *HealthPorts) handler(ref fsm.ServiceRef) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		view := p.Log.View()
		a := answer{LocalEndpoints: LocalBackends(view, ref, p.Node), ServiceProxyHealthy: p.Healthy()}
		if a.LocalEndpoints > 0 {
			a.Reason = p.withheld(view, ref)
		}
		a.Service.Namespace, a.Service.Name = ref.Namespace, ref.Name
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("X-Load-Balancing-Endpoint-Weight", strconv.Itoa(a.LocalEndpoints))
		if a.LocalEndpoints == 0 || a.Reason != "" || !a.ServiceProxyHealthy {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_ = json.NewEncoder(w).Encode(a) // fails only if the client has gone
	})
}

// withheld says why this node should not get the clients of a service, or returns "".
func (p *HealthPorts) withheld(view fsm.View, ref fsm.ServiceRef) string {
	x, known := view.Service(ref)
	self, joined := view.Node(p.Node)
	if !known || !joined {
		return ""
	}
	a := fitness.Of(view, x)
	v := a.Evaluate(self)
	if p.Leaving != nil && p.Leaving() {
		v = v.Leaves()
	}
	if a.Serves(v, a.Hosts()) {
		return ""
	}
	return v.Reason()
}

// LocalBackends returns how many usable backends a service has on a node. Terminating backends do
// not count, although they may still get connections: the load balancer should choose
// another node.
func LocalBackends(view fsm.View, ref fsm.ServiceRef, node string) int {
	x, known := view.Service(ref)
	if !known {
		return 0
	}
	n, ok := view.Node(node)
	if !ok {
		n = &fsm.Node{Name: node} // backends may name a node before it has joined
	}
	return fitness.Of(view, x).Ready(n)
}
