package limits

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

// product returns a policy for the endpoints with a label app. Its rules allow some peers at some ports.
func product(app string, rules int, peers string, ports int) string {
	rule := "{" + peers + ", toPorts: [" + list(ports, func(i int) string { return "{ports: [" + port(i) + "]}" }) + "]}"
	egress := list(rules, func(int) string { return rule })
	return cilium("spec: {endpointSelector: {matchLabels: {app: " + app + "}}, egress: [" + egress + "]}")
}

func cidrGroup(n int) string {
	all, _, _ := strings.Cut(group(n, hostRange), "\n")
	return all + "\n"
}

const ofGroup = "toCIDRSet: [{cidrGroupRef: g}]"

// The limit of rows depends on the machine's memory. These policies need 134 million, or 512 GiB.
const tooLarge = `the limit is \d+; (use fewer|name a large group)`

// The example of limits.md needs more rows than the map has at first.
func TestAChangeWaitsForLargerMaps(t *testing.T) {
	d := newDrill(t)
	d.Apply(d.m, "policy", cidrGroup(32768))
	path := d.File("wide.yaml", product("client", 1, ofGroup, 7))
	for _, command := range []string{"policy apply", "apply"} {
		d.m.Agent.Stop()
		d.Start(d.m, "--dns-proxy=off", "--bpf-lb-sock=false", "--bpf-policy-map-max=1024")
		d.wantRefused(command+" with a fixed size", "map policy: no room", d.command(command, path))
		d.m.Agent.Stop()
		d.Start(d.m, "--dns-proxy=off", "--bpf-lb-sock=false")
		d.wantAccepted(command, d.command(command, path))
		d.Prints(d.m, "status -o wide", "229376")
		d.VarveLine(d.m, "policy delete cnp/default/p")
	}
}

func TestNoWayTakesAProductThatDoesNotFit(t *testing.T) {
	d := newDrill(t)
	d.Apply(d.m, "policy", cidrGroup(32768))
	for name, manifest := range map[string]string{
		"CIDRs and ports": product("client", 1, ofGroup, 4096), "CIDRs and rules": product("client", 4096, ofGroup, 1),
	} {
		for _, w := range d.ways("policy", manifest) {
			d.wantRefused(name+" by "+w.name, tooLarge, w.step)
		}
	}

	d.Apply(d.m, "policy", cidrGroup(1), product("client", 1, ofGroup, 4096))
	for _, w := range d.ways("policy", cidrGroup(32768)) {
		d.wantRefused("a larger group by "+w.name, tooLarge, w.step)
	}

	d.Apply(d.m, "policy", product("late", 1, ofGroup, 4096))
	d.Apply(d.m, "policy", cidrGroup(32768))
	withPolicy, snapshot := d.revision(), filepath.Join(d.Dir, "snapshot")
	d.Varve(d.m, "snapshot", "save", "--file", snapshot)
	deletion := d.PrintsMatch(d.m, `revision (\d+)`, "policy", "delete", "cnp/default/p")[1]
	d.VarveLine(d.m, "endpoint label client app=late")
	d.wantRefused("a revert", tooLarge, d.command("log revert", deletion))
	d.wantRefused("a restore of a revision", tooLarge, d.command("snapshot restore --at", withPolicy))
	d.wantRefused("a restore of a file", tooLarge, d.command("snapshot restore", snapshot))
}

// Nobody can refuse a later pod. It is locked down, and the node answers each question about it, also after a restart.
func TestALaterPodIsLockedDown(t *testing.T) {
	d := newDrill(t)
	d.Apply(d.m, "policy", cidrGroup(32768), product("late", 1, ofGroup, 4096))
	before := d.revision()
	d.wantError("the label", "egress of default/client.*"+tooLarge, d.command("endpoint label client app=late"))
	locked, question := d.revision(), fmt.Sprintf(" --from client --to %s --port 8191", ipv4(32767))
	for _, when := range []string{"at first", "after a restart"} {
		d.wantError("status "+when, "lockdown: all egress of default/client.*"+tooLarge, d.command("status -o wide"))
		for _, command := range []string{"audit why", "policy verdict", "audit bisect"} {
			d.wantError(command+" "+when, "(?i)lockdown|does not fit", d.printed(command+question))
		}
		d.wantAccepted("another policy "+when, d.command("apply", d.File("other.yaml", strings.Replace(
			product("server", 1, "toEntities: [world]", len(when)), "name: p}", "name: other}", 1))))
		d.m.Agent.Stop()
		d.Must(d.m.Restart())
		d.Ready(d.m)
		if mib := d.peakMiB(); mib > maxAgentMiB {
			d.Errorf("the start takes %d MiB", mib)
		}
	}
	d.wantError("unused rules", "too large", d.command("policy unused"))
	d.wantAccepted("a replay", d.command("audit replay", d.File("replay.yaml", product("late", 1, "toEntities: [world]", 1))))
	head := d.File("head", d.VarveLine(d.m, "log head"))

	d.VarveLine(d.m, "endpoint label client app=client")
	d.Healthy(d.m)
	d.wantError("the past", "Lockdown from.*"+tooLarge, d.printed("audit why"+question+" --at "+locked))
	d.wantError("the tables of the past", tooLarge, d.command("bpf policy list --at", locked))
	d.wantAccepted("the tables before", d.command("bpf policy list --at", before))
	d.wantAccepted("the digests", d.command("audit verify"))
	d.wantAccepted("the head of a lockdown", d.command("log verify --witness", head))
}
