package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// runPolicyDiff measures `varve policy diff` as a process, for a change that concerns every workload.
func runPolicyDiff(ctx context.Context, p *plan, out sink) error {
	for _, size := range []struct{ workloads, rounds int }{{p.size(1000, 20), min(p.rounds, 3)}, {p.size(10_000, 200), 1}} {
		files := []string{filepath.Join(p.dir, "old.yaml"), filepath.Join(p.dir, "new.yaml")}
		for side, file := range files {
			if err := os.WriteFile(file, diffManifests(size.workloads, 9090+side), 0o600); err != nil {
				return err
			}
		}
		for range size.rounds {
			cmd, start := exec.CommandContext(ctx, p.varve, "policy", "diff", files[0], files[1]), time.Now()
			text, err := cmd.CombinedOutput()
			if cmd.ProcessState.ExitCode() != 1 {
				return fmt.Errorf("policy diff found no change: %w: %.500s", err, text)
			}
			name := fmt.Sprintf("%d workloads, %d policies", size.workloads, size.workloads*5/2)
			out.add("s", name, "elapsed", time.Since(start).Seconds())
			out.add("s", name, "processor", (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds())
		}
	}
	return nil
}

// diffManifests returns namespaces of 20 workloads. Each workload has a policy for each direction, and every second
// one is open for its team at a port. The first policy of a namespace opens that port for all its workloads.
func diffManifests(workloads, port int) []byte {
	var b strings.Builder
	for i := range workloads {
		ns, app := i/20, i%20
		object := func(version, kind, name, spec string, args ...any) {
			fmt.Fprintf(&b, "---\napiVersion: %s\nkind: %s\nmetadata: {name: %s%d, namespace: ns%d}\nspec:\n  %s\n",
				version, kind, name, app, ns, fmt.Sprintf(spec, args...))
		}
		subject := fmt.Sprintf("{matchLabels: {app: app%d}}", app)
		object("apps/v1", "Deployment", "app",
			"template: {metadata: {labels: {app: app%d}}, spec: {containers: [{ports: [{name: http, containerPort: 8080}]}]}}", app)
		object("cilium.io/v2", "CiliumNetworkPolicy", "in", "endpointSelector: %s\n"+
			"  ingress: [{fromEndpoints: [{matchLabels: {app: app%d}}], toPorts: [{ports: [{port: http}]}]}]", subject, (app+19)%20)
		object("networking.k8s.io/v1", "NetworkPolicy", "out", "podSelector: %s\n  policyTypes: [Egress]\n"+
			"  egress: [{to: [{namespaceSelector: {}}]}, {to: [{ipBlock: {cidr: 10.%d.%d.0/24}}]}]", subject, ns/256, ns%256)
		if app == 0 {
			subject = "{}"
			fmt.Fprintf(&b, "---\n{apiVersion: v1, kind: Namespace, metadata: {name: ns%d, labels: {team: team%d}}}\n", ns, ns%7)
		}
		if app%2 == 0 {
			object("networking.k8s.io/v1", "NetworkPolicy", "team",
				"podSelector: %s\n  ingress: [{from: [{namespaceSelector: {matchLabels: {team: team%d}}}], ports: [{port: %d}]}]", subject, ns%7, port)
		}
	}
	return []byte(b.String())
}
