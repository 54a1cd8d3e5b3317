package blame

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/api/findingpb"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/verdict/finding"
)

// mutation is a change that may break an application.
type mutation struct {
	text string
	// place, if set, has the kind and the fields of what the answer must say instead of naming a revision, with finding.
	place   *findingpb.Finding
	finding string
	// miss, if set, is a value that the nearest miss must have, if a default deny drops the connection.
	miss string
	// repair, if set, ends it.
	repair func()
	// quiet says that no harmless change may follow.
	quiet bool
}

// mutate makes one random change. The text is empty if varve has refused it.
func (a *application) mutate() mutation {
	switch n := a.r.IntN(100); {
	case n < 52:
		return a.mutateObject()
	case n < 55:
		return a.allowServicePort()
	case n < 67:
		return a.relabel()
	case n < 71:
		a.labels["env"] = a.otherText(a.labels["env"])
		a.setNamespace()
		return mutation{text: "the namespace gets env=" + a.labels["env"], miss: "env=" + a.labels["env"]}
	case n < 75:
		return a.rollOut()
	case n < 79:
		return a.addStranger()
	case n < 83:
		return a.stopListener()
	case n < 86:
		return a.cutLink()
	case n < 89:
		return a.loseLargePackets()
	case n < 93:
		return a.keepOldAddress()
	case n < 95:
		return a.endAuditMode()
	}
	return a.changeSetting()
}

// field is a place in a manifest.
type field struct {
	path   string
	value  any
	set    func(any)
	remove func()
}

// fieldsOf lists all values below one, and the maps and lists too.
func fieldsOf(path string, value any, set func(any)) (all []field) {
	switch v := value.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			f := field{path + "." + key, v[key], func(x any) { v[key] = x }, func() { delete(v, key) }}
			all = append(append(all, f), fieldsOf(f.path, f.value, f.set)...)
		}
	case []any:
		for i := range v {
			f := field{fmt.Sprintf("%s[%d]", path, i), v[i], func(x any) { v[i] = x }, func() { set(slices.Delete(slices.Clone(v), i, i+1)) }}
			all = append(append(all, f), fieldsOf(f.path, f.value, f.set)...)
		}
	}
	return all
}

// identifying are the fields that make another object, or are no choice.
var identifying = []string{".apiVersion", ".kind", ".metadata", ".metadata.name", ".metadata.namespace"}

func (a *application) mutateObject() mutation {
	o := pick(a.r, a.objects...)
	name := fmt.Sprint(o.content["kind"], " ", o.name())
	if a.r.IntN(12) == 0 {
		if a.remove(o) != nil {
			return mutation{}
		}
		return mutation{text: "deletes " + name}
	}
	text, err := yaml.Marshal(o.content)
	edited := &object{group: o.group}
	a.Must(err, yaml.Unmarshal(text, &edited.content))
	f := pick(a.r, slices.DeleteFunc(fieldsOf("", edited.content, nil), func(f field) bool { return slices.Contains(identifying, f.path) })...)
	if a.hasNeighbours && strings.HasPrefix(f.path, ".spec.subject") {
		return mutation{}
	}
	value := a.otherValue(f.value)
	if value == nil || a.r.IntN(6) == 0 {
		value = "nothing"
		f.remove()
	} else {
		f.set(value)
	}
	if a.apply(edited) != nil {
		return mutation{}
	}
	o.content = edited.content
	m := mutation{text: fmt.Sprintf("%s: %s from %v to %v", name, f.path, f.value, value)}
	inRule := strings.Contains(f.path, "gress[") && !strings.Contains(name, "Cluster") && value != "nothing"
	selects := strings.Contains(f.path, ".matchLabels.") || strings.HasSuffix(f.path, ".port") || strings.HasSuffix(f.path, ".protocol")
	if inRule && selects {
		m.miss = fmt.Sprint(value)
	}
	return m
}

// allowServicePort lets the server's policy allow the port of its Service, in the place of the target port.
func (a *application) allowServicePort() mutation {
	for _, o := range a.objects {
		for _, f := range fieldsOf("", o.content, nil) {
			if o.name() == "web" && f.path == ".spec.ingress[0].ports[0].port" {
				f.set(80)
				a.Must(a.apply(o))
				return mutation{text: "the policy allows the port of the Service", miss: "80/TCP"}
			}
		}
	}
	return mutation{}
}

// otherValue returns nil for a map or a list.
func (a *application) otherValue(value any) any {
	switch v := value.(type) {
	case int:
		return v + 1
	case bool:
		return !v
	case string:
		return a.otherText(v)
	}
	return nil
}

func (a *application) otherText(text string) string {
	others := map[string]string{
		"TCP": "UDP", "UDP": "TCP", "Pass": "Deny", "Deny": "Accept",
		"Ingress": "Egress", "Egress": "Ingress", "world": "cluster", "Admin": "Baseline",
	}
	if number, err := strconv.Atoi(text); err == nil {
		return strconv.Itoa(number + 2)
	}
	if cidr, err := netip.ParsePrefix(text); err == nil {
		return netip.PrefixFrom(pick(a.r, cidr.Addr().Prev(), cidr.Addr().Next()), cidr.Bits()).String()
	}
	if addr, err := netip.ParseAddr(text); err == nil {
		return addr.Next().Next().String()
	}
	if other, ok := others[text]; ok {
		return other
	}
	return pick(a.r, text+"x", text+"x", "cron", "client", "back")
}

func (a *application) pickWorkload() *workload {
	return a.workloads[pick(a.r, slices.Sorted(maps.Keys(a.workloads))...)]
}

// relabel changes one label of one pod, or of all pods of a workload.
func (a *application) relabel() mutation {
	x := a.pickWorkload()
	key := pick(a.r, "app", "tier")
	value := a.otherText(x.labels[key])
	pods := pick(a.r, x.pods, x.pods[:1])
	for _, p := range pods {
		p.labels[key] = value
		a.Must(a.run(p.node, "", "endpoint", "label", p.name, key+"="+value))
	}
	return mutation{text: fmt.Sprintf("%d pods of %s get %s=%s", len(pods), x.name, key, value), miss: key + "=" + value}
}

// rollOut replaces the pods of a workload with ones that have another label, or declare another port.
func (a *application) rollOut() mutation {
	x := a.pickWorkload()
	key := pick(a.r, "app", "tier", "")
	if key == "" {
		x.port++
	} else {
		x.labels[key] = a.otherText(x.labels[key])
	}
	for _, p := range slices.Clone(x.pods) {
		p.labels = x.labels
		a.replace(x, p)
	}
	return mutation{text: fmt.Sprintf("rolls %s out with %v and port %d", x.name, x.labels, x.port)}
}

func (a *application) addStranger() mutation {
	web := a.workloads["web"]
	if web == nil || a.workloads["debug"] != nil {
		return mutation{}
	}
	x := &workload{name: "debug", labels: maps.Clone(web.labels), port: 8080}
	x.labels["role"] = "debug"
	a.workloads[x.name] = x
	return mutation{text: "adds " + a.addPod(x, pick(a.r, a.n1, a.n2), x.labels).name}
}

func (a *application) stopListener() mutation {
	web := a.workloads["web"]
	if web == nil {
		return mutation{}
	}
	p := pick(a.r, web.pods...)
	a.Must(ignoreClosed(p.listener.Close()))
	place := &findingpb.Finding{Kind: string(finding.NoListener), Server: p.name}
	return mutation{text: "stops the server of " + p.name, finding: "refused", place: place, repair: func() { a.replace(web, p) }}
}

func (a *application) cutLink() mutation {
	a.Must(a.n2.Lose(pick(a.r, testcluster.In, testcluster.Out), a.n1))
	place := &findingpb.Finding{Kind: string(finding.NodesApart)}
	return mutation{text: "cuts the link", finding: "unreachable", place: place, repair: a.repairLink, quiet: true}
}

// repairLink waits for the probes alone: the flags of an earlier mutation may fail other checks.
func (a *application) repairLink() {
	a.Must(a.n2.LoseNone())
	for _, node := range []*testcluster.Machine{a.n2, a.n1} {
		a.Eventually("the probes of "+node.Name, func(ctx context.Context) error {
			status, err := node.Status(ctx)
			for _, c := range status.GetChecks() {
				if !c.Ok && (c.Name == "nodes" || c.Name == "mtu") {
					return fmt.Errorf("%s: %s", c.Name, c.Message)
				}
			}
			return err
		})
	}
}

func (a *application) loseLargePackets() mutation {
	a.Must(a.n2.LoseLarge(testcluster.In, 1400), a.n2.LoseLarge(testcluster.Out, 1400))
	return mutation{
		text: "large packets get lost", finding: "mtu", place: &findingpb.Finding{Kind: string(finding.MTU)}, repair: a.repairLink, quiet: true,
	}
}

// keepOldAddress lets the clients dial the address of a pod, which is then replaced.
func (a *application) keepOldAddress() mutation {
	web := a.workloads["web"]
	if web == nil || len(web.pods) > 2 {
		return mutation{}
	}
	old := pick(a.r, web.pods...)
	web.pods = slices.DeleteFunc(web.pods, func(p *pod) bool { return p == old })
	a.addPod(web, old.node, old.labels)
	a.deletePod(old)
	a.dial = func(ctx context.Context, from *pod) error {
		return httpGet(ctx, from.NS, netip.AddrPortFrom(old.addr, 8080))
	}
	place := &findingpb.Finding{Kind: "old-address", Subject: old.name}
	return mutation{text: "the client keeps the address of " + old.name, finding: "old-address", place: place, quiet: true}
}

func (a *application) changeSetting() mutation {
	node := pick(a.r, a.n1, a.n2)
	flag := pick(a.r, "--enable-policy=always", "--enable-policy=always", "--enable-ipv4-masquerade=false", "--tunnel-port=8473",
		"--kube-proxy-replacement=false", "--zone=b", "--mtu=1300")
	a.restart(node, append(slices.Clone(a.flags[node]), flag)...)
	return mutation{text: node.Name + " gets " + flag}
}

// endAuditMode first isolates the client in audit mode. Only its end counts as the change.
func (a *application) endAuditMode() mutation {
	if len(a.flags) > 0 {
		return mutation{}
	}
	for _, node := range []*testcluster.Machine{a.n1, a.n2} {
		a.restart(node, "--policy-audit-mode")
	}
	o := &object{group: policies}
	a.Must(yaml.Unmarshal([]byte(strings.NewReplacer("NS", a.namespace, "front", "back",
		"Ingress", "Egress", "closed", "audited").Replace(defaultDeny)), &o.content))
	a.objects = append(a.objects, o)
	a.Must(a.apply(o))
	if a.failingClient() != nil {
		a.Fatal("the connection fails in audit mode")
	}
	for _, node := range []*testcluster.Machine{a.n1, a.n2} {
		a.restart(node)
	}
	return mutation{text: "audit mode ends"}
}

// noise makes up to three changes that break nothing. spare is a text with the name of a pod that must stay.
func (a *application) noise(spare string) {
	for range a.r.IntN(4) {
		switch x := a.pickWorkload(); a.r.IntN(3) {
		case 0:
			a.as(pick(a.r, users...), harmless(a.r))
		case 1:
			p := pick(a.r, x.pods...)
			p.labels["build"] = fmt.Sprint(a.r.IntN(100))
			a.Must(a.run(p.node, "", "endpoint", "label", p.name, "build="+p.labels["build"]))
		default:
			if p := pick(a.r, x.pods...); !strings.Contains(spare, p.name) {
				a.replace(x, p)
			}
		}
	}
}
