package limits

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

// objects returns n objects.
func objects(n int, item func(i int) object) []object {
	all := make([]object, n)
	for i := range all {
		all[i] = item(i)
	}
	return all
}

// endpointLists has the same lists of an endpoint in the form of each interface.
type endpointLists struct {
	flags    []string
	request  object // fields of AddEndpointRequest
	cni      object // fields of the network configuration; nil: CNI has no such list
	workload object // fields of WorkloadSet; nil: it has no such list
}

// endpointWays returns all interfaces that make an endpoint. Each makes its own, and calls check for it.
func (d drill) endpointWays(lists endpointLists, check func(ctx context.Context, name string, ns *testns.NS) error) []way {
	var all []way
	add := func(title, name string, step func(*testns.NS) func(context.Context) error) {
		ns := d.NewNS(name)
		create := step(ns)
		all = append(all, way{title, func(ctx context.Context) error {
			if err := create(ctx); err != nil {
				return err
			}
			return errors.Join(check(ctx, name, ns), d.command("endpoint delete", name)(ctx))
		}})
	}
	add("varve endpoint add", "cli", func(ns *testns.NS) func(context.Context) error {
		return d.command("endpoint add cli --netns "+ns.Path(), lists.flags...)
	})
	add("EndpointService in JSON", "api", func(ns *testns.NS) func(context.Context) error {
		lists.request["name"], lists.request["netns"] = "api", ns.Path()
		return d.postJSON("EndpointService/Add", lists.request)
	})
	if lists.cni != nil {
		add("CNI", "cni", func(ns *testns.NS) func(context.Context) error { return d.addByCNI("cni", ns, lists.cni) })
	}
	if lists.workload != nil {
		lists.workload["ref"], lists.workload["uid"] = object{"namespace": "default", "name": "pod"}, "pod"
		all = append(all, d.appendWays(object{"workloadSet": lists.workload})...)
	}
	return all
}

// addByCNI returns a step that calls the plugin as a container runtime does. config gets the fields that each call has.
func (d drill) addByCNI(name string, ns *testns.NS, config object) func(context.Context) error {
	config["cniVersion"], config["name"], config["type"], config["socket"] = "1.1.0", "varve", "varve", d.m.Socket()
	text, err := json.Marshal(config)
	d.Must(err)
	return func(ctx context.Context) error {
		plugin := d.m.NS.Command(ctx, d.Binary, "cni")
		plugin.Env = []string{"CNI_COMMAND=ADD", "CNI_CONTAINERID=" + name, "CNI_NETNS=" + ns.Path(), "CNI_IFNAME=eth0", "CNI_PATH=" + d.Dir}
		plugin.Stdin = bytes.NewReader(text)
		return outputAsError(plugin)
	}
}

// clientReaches returns a check that the client may connect to a port of an endpoint.
func (d drill) clientReaches(port int) func(context.Context, string, *testns.NS) error {
	return func(ctx context.Context, name string, _ *testns.NS) error {
		return d.command(fmt.Sprintf("policy verdict --from client --to %s --port %d", name, port))(ctx)
	}
}

func TestDrillOfLabels(t *testing.T) {
	d := newDrill(t)
	const limit, above = 8192, 65_536
	pairs := func(n int) []string { return numberedTexts(n, "k%d=v") }
	d.Apply(d.m, "policy", egress("{toEndpoints: [{matchLabels: {k8191: v}}]}"))
	d.tryWays("labels of a new endpoint", limit, above, "endpoint list", func(n int) []way {
		cniLabels := objects(n, func(i int) object { return object{"key": fmt.Sprint("k", i), "value": "v"} })
		return d.endpointWays(endpointLists{
			flags: listFlags("--labels", pairs(n)), request: object{"labels": labels(n)},
			cni: object{"args": object{"cni": object{"labels": cniLabels}}}, workload: object{"labels": labels(n)},
		}, d.clientReaches(80))
	})
	d.tryWays("labels of an endpoint", limit, above, "endpoint get server -o json", func(n int) []way {
		return []way{
			{"varve endpoint label", d.command("endpoint label server app-", pairs(n)...)},
			{"EndpointService in JSON", d.postJSON("EndpointService/SetLabels", object{"name": "server", "set": labels(n)})},
		}
	})
	d.Must(d.clientReaches(80)(t.Context(), "server", nil))

	// The namespace has the endpoint with the most labels, so its identity has both sets.
	d.tryWays("labels of a namespace", limit, above, "namespace list", func(n int) []way {
		set := object{"name": "default", "labels": labels(n - 1)} // varve adds the name
		return append(d.appendWays(object{"namespaceSet": set}),
			way{"varve namespace apply", d.command("namespace apply default", listFlags("--labels", pairs(n-1))...)},
			way{"NamespaceService in JSON", d.postJSON("NamespaceService/Apply", set)})
	})
	d.Apply(d.m, "policy", egress("{toEndpoints: [{matchLabels: {k8191: v, io.cilium.k8s.namespace.labels.k8190: v}}]}"))
	d.Must(d.clientReaches(80)(t.Context(), "server", nil))

	d.tryWays("labels of a service", limit, above, "service list", func(n int) []way {
		return d.ways("service", web("labels: {"+numbered(n, "k%d: v")+"}", "ports: [{port: 80}]"))
	})
	d.tryWays("labels of a Node", limit, above, "endpoint list", func(n int) []way {
		return d.appendWays(object{"nodeLabelled": object{"name": node, "labels": labels(n)}})
	})
	if nodes := d.VarveLine(d.m, "node list -o json"); !strings.Contains(nodes, `"k8191"`) || strings.Contains(nodes, `"k8192"`) {
		t.Errorf("the node does not have the labels at the limit: %.600s", nodes)
	}
	d.Healthy(d.m)
}

func TestDrillOfPorts(t *testing.T) {
	d := newDrill(t)
	d.Apply(d.m, "policy", egress("{toPorts: [{ports: [{port: p255}]}]}"))
	d.tryWays("named ports", 256, 32_768, "endpoint list", func(n int) []way {
		ports := func(protocol any) object {
			return object{"namedPorts": objects(n, func(i int) object {
				return object{"name": fmt.Sprint("p", i), "protocol": protocol, "port": 1000 + i}
			})}
		}
		flags := strings.Split(list(n, func(i int) string { return fmt.Sprintf("p%d=%d/tcp", i, 1000+i) }), ",")
		return d.endpointWays(endpointLists{flags: listFlags("--port", flags), request: ports("TCP"), workload: ports(6)}, d.clientReaches(1255))
	})

	outside := d.AddMachine("outside")
	d.tryWays("host ports", 1024, 32_768, "endpoint list", func(n int) []way {
		ports := func(field string) []object {
			return objects(n, func(i int) object { return object{field: 10_000 + i, "containerPort": 80, "protocol": "TCP"} })
		}
		flags := strings.Split(list(n, func(i int) string { return fmt.Sprint(10_000+i, ":80") }), ",")
		return d.endpointWays(endpointLists{
			flags: listFlags("--publish", flags), request: object{"hostPorts": ports("port")},
			cni: object{"runtimeConfig": object{"portMappings": ports("hostPort")}},
		}, func(_ context.Context, name string, ns *testns.NS) error {
			var got struct{ Endpoint struct{ IPv4 netip.Addr } }
			d.VarveJSON(d.m, &got, "endpoint", "get", name)
			d.EchoTCP(ns, 80, got.Endpoint.IPv4)
			return outside.NS.ExchangeTCP(netip.AddrPortFrom(d.m.Addr, 11_023), 10*time.Second)
		})
	})
	d.Healthy(d.m)
}

// A machine has its addresses without asking. The log takes as many as fit, and a check fails.
func TestDrillOfLocalAddresses(t *testing.T) {
	d := newDrill(t)
	d.Apply(d.m, "policy", egress("{toEntities: [host]}"))
	address := func(i int) string { return fmt.Sprintf("100.64.%d.%d", i>>8, i&255) } // the log takes the lowest ones
	addAddresses := func(first, end int) {
		var commands []string
		for i := first; i < end; i++ {
			if i%256 == 0 { // Linux needs quadratic time for the addresses of one interface
				commands = append(commands, fmt.Sprintf("link add many%d type bridge", i/256))
			}
			commands = append(commands, fmt.Sprintf("address add %s/32 dev many%d", address(i), i/256))
		}
		d.IPBatch(d.m.NS, commands...)
	}
	const limit = 16_384
	lastIsHost := d.command("policy verdict --from client --port 80 --to", address(limit-1))
	d.wantAccepted("at the limit", func(ctx context.Context) error {
		addAddresses(0, limit)
		if err := testwait.PollEvery(ctx, time.Second, lastIsHost); err != nil {
			return err
		}
		return testwait.PollEvery(ctx, time.Second, d.command("status"))
	})
	d.wantError("far above", `enforcement.*\b16384\b`, func(ctx context.Context) (status error) {
		addAddresses(limit, 3*limit)
		d.Must(testwait.PollEvery(ctx, time.Second, func(ctx context.Context) error {
			status = d.command("status -o wide")(ctx)
			if status == nil || !strings.Contains(status.Error(), "no room for") {
				return fmt.Errorf("the status is %w", status)
			}
			return nil
		}))
		return status
	})
	d.wantAccepted("an address that fits", lastIsHost)
	d.wantAccepted("a new endpoint", d.command("endpoint add late --netns", d.NewNS("late").Path()))
}

// Each label of the namespace gives its endpoints new identities. The old ones keep their numbers for ten minutes.
func TestDrillOfIdentities(t *testing.T) {
	d := newDrill(t)
	label := func(i int) *eventpb.Event {
		set := &eventpb.NamespaceSet{Name: "default", Labels: map[string]string{"round": fmt.Sprint(i)}}
		return &eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}}
	}
	const rounds = 65_280/2 - 1 // the client and the server have two numbers at first, and take two in each round
	d.wantAccepted("at the limit", d.appendMany(rounds, label))
	d.Apply(d.m, "policy", egress(fmt.Sprintf(`{toEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.round: "%d"}}]}`, rounds-1)))
	d.wantAccepted("a verdict", d.command("policy verdict --from client --to server --port 80"))

	before := d.VarveLine(d.m, "endpoint list")
	more := objects(4096, func(i int) object {
		return object{"namespaceSet": object{"name": "default", "labels": object{"more": fmt.Sprint(i)}}}
	})
	adds := d.endpointWays(endpointLists{request: object{}, cni: object{}}, d.clientReaches(80))
	relabel := way{"varve endpoint label", d.command("endpoint label server more=1")}
	for _, w := range slices.Concat(d.appendWays(more...), adds, []way{relabel}) {
		d.wantError("more, by "+w.name, `\b65280\b`, w.step)
	}
	if d.VarveLine(d.m, "endpoint list") != before {
		t.Error("a refused change has changed the endpoints")
	}
	d.wantAccepted("an endpoint with known labels", d.command("endpoint add twin --labels app=server --netns", d.NewNS("twin").Path()))
}
