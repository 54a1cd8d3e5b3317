package replay

import (
	"strings"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

func pod(app string) *varvev1.SeenParty {
	return &varvev1.SeenParty{Namespace: "shop", Labels: map[string]string{"app": app}}
}

// suggestedFor returns the policies for a connection that has worked, and for one to the same server that was refused.
func suggestedFor(t *testing.T, view fsm.View, from, to, refused *varvev1.SeenParty) string {
	t.Helper()
	answer := &varvev1.SuggestNodeResponse{
		Parties:     []*varvev1.SeenParty{from, to},
		Connections: []*varvev1.SeenConnection{{From: 0, To: 1, Protocol: "TCP", Port: 80, LeftClient: true}},
	}
	if refused != nil {
		answer.Parties = append(answer.Parties, refused)
		answer.Connections = append(answer.Connections, &varvev1.SeenConnection{From: 2, To: 1, Protocol: "TCP", Port: 80, Refused: true})
	}
	var c SeenCluster
	c.Add(answer)
	out, err := c.Suggest(view, "")
	if err != nil {
		t.Fatal(err)
	}
	return out.Manifest
}

func TestASuggestionHoldsOnAnotherNode(t *testing.T) {
	host, remote := &varvev1.SeenParty{Entity: "host"}, &varvev1.SeenParty{Entity: "remote-node"}
	for name, c := range map[string]struct {
		from, to, refused *varvev1.SeenParty
		want              string
	}{
		"to its node":          {from: pod("web"), to: host, want: "host remote-node"},
		"to another node":      {from: pod("web"), to: remote, want: "host remote-node"},
		"from its node":        {from: host, to: pod("web"), want: "host remote-node"},
		"from another node":    {from: remote, to: pod("web"), want: "host remote-node"},
		"others were refused":  {from: host, to: pod("web"), refused: remote, want: "host"},
		"each node's address":  {from: pod("web"), to: &varvev1.SeenParty{Entity: "host", Cidr: "169.254.20.10/32"}, want: "host"},
		"the API server stays": {from: pod("web"), to: &varvev1.SeenParty{Entity: "kube-apiserver"}, want: "kube-apiserver"},
	} {
		manifest, got := suggestedFor(t, fsm.View{}, c.from, c.to, c.refused), []string{}
		for _, entity := range []string{"host", "remote-node", "kube-apiserver"} {
			for range strings.Count(manifest, "- "+entity+"\n") {
				got = append(got, entity)
			}
		}
		if strings.Join(got, " ") != c.want || strings.Contains(manifest, "CIDR") {
			t.Errorf("%s: want the entities %s:\n%s", name, c.want, manifest)
		}
	}
}

func TestASuggestionHasFlaggersCanary(t *testing.T) {
	state := fsm.New("test")
	canaries := func() int {
		return strings.Count(suggestedFor(t, state.View(), pod("client"), pod("web-primary"), nil), "app: web\n")
	}
	if got := canaries(); got != 0 {
		t.Errorf("without Flagger's services, %d selectors have app=web", got)
	}
	for name, app := range map[string]string{"web-primary": "web-primary", "web-canary": "web"} {
		testevent.Writer{T: t, Cluster: "test", State: state}.Admin(&eventpb.Event{
			Payload: &eventpb.Event_ServiceSet{ServiceSet: &eventpb.ServiceSet{
				Ref:  &eventpb.ServiceRef{Namespace: "shop", Name: name},
				Type: eventpb.ServiceType_CLUSTER_IP, Headless: true, Selector: map[string]string{"app": app},
			}},
		})
	}
	if got := canaries(); got != 2 {
		t.Errorf("%d selectors have app=web, want a subject and a peer", got)
	}
}
