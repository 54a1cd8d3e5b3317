package advise

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// state returns a View with the endpoints web and client, and the policies of a manifest.
func state(t *testing.T, manifest string) fsm.View {
	t.Helper()
	s := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: s}
	w.Node("n", testevent.Node("n"), testevent.Endpoint("n", "web", 1), testevent.Endpoint("n", "client", 2))
	for _, set := range parse(t, manifest) {
		w.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set.Set}})
	}
	return s.View()
}

func parse(t *testing.T, manifest string) []*policy.Policy {
	t.Helper()
	if manifest == "" {
		return nil
	}
	policies, _, err := policy.Parse("f", []byte(manifest), policy.Options{Cluster: "default"})
	if err != nil {
		t.Fatal(err)
	}
	return policies
}

func ranges(name string) string {
	return fmt.Sprintf("apiVersion: cilium.io/v2\nkind: CiliumCIDRGroup\nmetadata: {name: %s}\nspec: {externalCIDRs: [192.0.2.0/24]}\n", name)
}

func cnp(name, spec string) string {
	return fmt.Sprintf("apiVersion: cilium.io/v2\nkind: CiliumNetworkPolicy\nmetadata: {name: %s}\nspec: {%s}\n", name, spec)
}

const (
	web        = `endpointSelector: {matchLabels: {app: web}}`
	fromClient = `fromEndpoints: [{matchLabels: {app: client}}]`
	port80     = `toPorts: [{ports: [{port: "80", protocol: TCP}]}]`
	ports70    = `toPorts: [{ports: [{port: "70", endPort: 90, protocol: TCP}]}]`
	udp80      = `toPorts: [{ports: [{port: "80", protocol: UDP}]}]`
)

func TestWarnings(t *testing.T) {
	const shadowed = "spec.ingress[0]: allows nothing: %s ingressDeny[0] denies everything that it allows, and a deny always wins"
	for _, tt := range []struct {
		name, there, given string
		want               []string
	}{
		{name: "nothing to say", given: cnp("p", web+`, ingress: [{`+fromClient+`}]`)},
		{name: "no subject", given: cnp("p", `endpointSelector: {matchLabels: {app: gone}}, ingress: [{}]`),
			want: []string{"spec.endpointSelector: selects no endpoint at present"}},
		{name: "no pod", given: "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: p}\nspec: {podSelector: {matchLabels: {app: gone}}}\n",
			want: []string{"spec.podSelector: selects no endpoint at present"}},
		{name: "no peer", given: cnp("p", web+`, ingress: [{}, {fromEndpoints: [{matchLabels: {app: client}}, {matchLabels: {app: gone}}]}]`),
			want: []string{"spec.ingress[1]: its selector any:app in (gone),k8s:io.cilium.k8s.policy.cluster in (default),k8s:io.kubernetes.pod.namespace in (default) matches no endpoint at present"}},
		{name: "a reserved peer is always there", given: cnp("p", web+`, ingress: [{fromEndpoints: [{matchLabels: {"reserved:host": ""}}]}]`)},
		{name: "denied in the same policy", given: cnp("p", web+`, ingress: [{`+fromClient+`, `+port80+`}], ingressDeny: [{`+fromClient+`, `+ports70+`}]`),
			want: []string{fmt.Sprintf(shadowed, "cnp/default/p")}},
		{name: "denied for everyone by one in force", there: cnp("d", web+`, ingressDeny: [{fromEntities: [all]}]`), given: cnp("p", web+`, ingress: [{`+fromClient+`}]`),
			want: []string{fmt.Sprintf(shadowed, "cnp/default/d")}},
		{name: "the one that denied is replaced", there: cnp("p", web+`, ingressDeny: [{fromEntities: [all]}]`), given: cnp("p", web+`, ingress: [{`+fromClient+`}]`)},
		{name: "denied in part: ports", given: cnp("p", web+`, ingress: [{`+fromClient+`, `+ports70+`}], ingressDeny: [{`+fromClient+`, `+port80+`}]`)},
		{name: "denied in part: protocol", given: cnp("p", web+`, ingress: [{`+fromClient+`, `+udp80+`}], ingressDeny: [{`+fromClient+`, `+ports70+`}]`)},
		{name: "denied in part: peers", given: cnp("p", web+`, ingress: [{}], ingressDeny: [{`+fromClient+`}]`)},
		{name: "denied for others", there: cnp("d", `endpointSelector: {matchLabels: {app: client}}, ingressDeny: [{fromEntities: [all]}]`), given: cnp("p", web+`, ingress: [{`+fromClient+`}]`)},
		{name: "no ranges", there: ranges("other"), given: cnp("p", web+`, ingress: [{fromCIDRSet: [{cidrGroupRef: offices}]}]`),
			want: []string{"spec.ingress[0]: selects no address: there is no CiliumCIDRGroup offices"}},
		{name: "ranges that are given", given: ranges("offices") + "---\n" + cnp("p", web+`, ingress: [{fromCIDRSet: [{cidrGroupRef: offices}]}]`)},
		{name: "denied the other way", given: cnp("p", web+`, ingress: [{`+fromClient+`}], egressDeny: [{toEntities: [all]}]`)},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			for _, w := range Warnings(state(t, tt.there), parse(t, tt.given)) {
				if w.Ref.Name != "p" || w.Remedy == "" {
					t.Errorf("%+v", w)
				}
				got = append(got, w.Path+": "+w.Problem)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("warnings (-want +got):\n%s", diff)
			}
		})
	}
}

func TestSelectorOfTheEntityIngressMatchesItsPods(t *testing.T) {
	s := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: s}
	w.Node("n", testevent.Node("n"), testevent.Endpoint("n", "web", 1))
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicyConfigured{PolicyConfigured: &eventpb.PolicyConfigured{Ingress: &eventpb.Selector{
		Requirements: []*eventpb.Requirement{{Key: "k8s:io.kubernetes.pod.namespace", Operator: eventpb.Requirement_IN, Values: []string{"default"}}},
	}}}})
	given := parse(t, "apiVersion: cilium.io/v2\nkind: CiliumClusterwideNetworkPolicy\nmetadata: {name: p}\n"+
		`spec: {endpointSelector: {matchExpressions: [{key: "reserved:ingress", operator: Exists}]}, ingress: [{fromEntities: [world]}]}`)
	if got := Warnings(s.View(), given); len(got) > 0 {
		t.Errorf("got %v, want no warning", got)
	}
}

func TestToServicesWithAnExternalName(t *testing.T) {
	s := fsm.New("default")
	w := testevent.Writer{T: t, Cluster: "default", State: s}
	w.Node("n", testevent.Node("n"), testevent.Endpoint("n", "web", 1))
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
		Ref: &eventpb.ServiceRef{Namespace: "default", Name: "db"}, Type: eventpb.ServiceType_EXTERNAL_NAME, ExternalName: "db.example.com",
	}}})
	got := Warnings(s.View(), parse(t, cnp("p", web+", egress: [{toServices: [{k8sService: {serviceName: db}}]}]")))
	if len(got) != 1 || got[0].Path != "spec.egress[0]" {
		t.Errorf("got %v, want a warning for the rule", got)
	}
}
