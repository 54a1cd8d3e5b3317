//go:build linux

package demo

import (
	"context"
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/x/netns"
)

// onlyWeb allows only the web server to connect to the database.
const onlyWeb = `apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: db}
spec:
  endpointSelector: {matchLabels: {app: db}}
  ingress:
  - fromEndpoints: [{matchLabels: {app: web}}]
`

// containers are the containers of the demo. The others connect to the last one.
var containers = []string{"web", "batch", "db"}

func (t *clusterDemo) stepTraffic(ctx context.Context) error {
	t.out.section("Containers on different machines connect, with one policy for all")
	spaces := make([]*netns.NS, len(containers))
	var db []netip.Addr
	for i, name := range containers {
		m := t.machines[i]
		var err error
		if spaces[i], err = t.makeNamespace(name); err != nil {
			return err
		}
		out, err := m.Varve(ctx, "endpoint", "add", name, "--netns", spaces[i].Path(), "--labels", "app="+name, "-o", "json")
		if err != nil {
			return err
		}
		var got struct {
			Endpoint struct{ IPv4, IPv6 netip.Addr }
		}
		if err := json.Unmarshal([]byte(out), &got); err != nil {
			return err
		}
		db = []netip.Addr{got.Endpoint.IPv4, got.Endpoint.IPv6}
	}
	if err := t.serve(spaces[2], "tcp", dbPort); err != nil {
		return err
	}
	for i, name := range containers[:2] {
		t.check(t.waitReachability(ctx, spaces[i], true, db), "%s on %s can connect to db on %s at %s and %s", name, t.machines[i].Name, t.machines[2].Name, db[0], db[1])
	}
	file := filepath.Join(t.dir, "db.yaml")
	if err := os.WriteFile(file, []byte(onlyWeb), 0o600); err != nil {
		return err
	}
	if _, err := t.machines[3].Varve(ctx, "policy", "apply", "-f", file); err != nil {
		return err
	}
	t.check(t.waitReachability(ctx, spaces[1], false, db), "after a policy for db is applied on %s, batch cannot connect any more", t.machines[3].Name)
	t.check(t.waitReachability(ctx, spaces[0], true, db), "web still can")
	return nil
}

const dbPort = 5432

// waitReachability waits until all addresses answer (want is true), or none (false). It returns false if that does not
// happen in time.
func (t *clusterDemo) waitReachability(ctx context.Context, from *netns.NS, want bool, addrs []netip.Addr) bool {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	for ctx.Err() == nil {
		as := 0
		for _, a := range addrs {
			if err := from.ExchangeTCP(netip.AddrPortFrom(a, dbPort), 300*time.Millisecond); (err == nil) == want {
				as++
			}
		}
		if as == len(addrs) {
			return true
		}
	}
	return false
}
