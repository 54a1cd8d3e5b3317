package intent

import (
	"regexp"
	"slices"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// hubTargets is the number of workloads in other namespaces that a client must use at one port to count as a scraper.
const hubTargets = 3

// hubName matches the names of scrapers and of ingress controllers. They find new targets by themselves.
var hubName = regexp.MustCompile(`(?i)^(prometheus(-agent|-server)?|vmagent|alloy|grafana-agent|(otel|opentelemetry)-collector|` +
	`ingress-nginx|nginx-ingress|traefik|haproxy-ingress|kubernetes-ingress|contour|kong|istio-ingressgateway)$`)

func hasHubName(w *suggest.Workload) bool {
	return slices.ContainsFunc([]string{"app.kubernetes.io/name", "app", "k8s-app"}, func(key string) bool {
		return hubName.MatchString(w.Labels[key])
	})
}

// forHubs gives a scraper or an ingress controller one rule for all its targets. Each target still has to admit it.
func (p *Plan) forHubs(flows []suggest.Flow) (out []suggest.Flow) {
	isCandidate := func(f suggest.Flow) bool {
		isLocal := f.To.Workload != nil && !f.To.Workload.IsRemote()
		isPlain := !f.From.Covered && f.From.Only == nil && f.Port != dnsPort
		return f.From.Workload != nil && isLocal && isPlain
	}
	type use struct {
		client string
		port   Port
	}
	servers, isHub := map[use]map[string]bool{}, map[string]bool{}
	for _, f := range flows {
		if !isCandidate(f) {
			continue
		}
		key := use{p.nameOf(f.From), portOf(f)}
		if servers[key] == nil {
			servers[key] = map[string]bool{}
		}
		if f.From.Workload.Namespace != f.To.Workload.Namespace {
			servers[key][p.nameOf(f.To)] = true
		}
		isHub[key.client] = isHub[key.client] || hasHubName(f.From.Workload) || len(servers[key]) >= hubTargets
	}
	for _, f := range flows {
		if isCandidate(f) && isHub[p.nameOf(f.From)] {
			wide := f
			wide.To, wide.Evidence.Reason = suggest.Party{AnyPod: true}, "it finds its targets by itself; each of them must admit it"
			if _, isOpen := p.cluster.isOpen(*f.From.Workload, policy.Egress, wide.To, portOf(f)); isOpen {
				out, f.From.Covered = append(out, wide), true
			}
		}
		out = append(out, f)
	}
	return out
}
