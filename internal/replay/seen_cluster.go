package replay

import (
	"fmt"
	"maps"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/intent"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// SeenCluster joins the connections of all nodes. The zero value is empty.
type SeenCluster struct {
	connections map[string]*joined // by their parties and port
}

type joined struct {
	// flows has one flow for each set of rules for its content.
	flows                  map[string]*counted
	left, reached, refused bool
	answered, failed       bool
}

// counted is a flow that both of its ends may have counted.
type counted struct {
	suggest.Flow
	atClient, atServer uint64
	// passed says that policy has let it pass at one end.
	passed bool
}

func partyOf(p *varvev1.SeenParty) suggest.Party {
	switch {
	case p.DnsName != "":
		return suggest.Party{DNSName: p.DnsName}
	case p.Entity == "" && p.Cidr == "":
		return suggest.Party{Workload: &suggest.Workload{Namespace: p.Namespace, Labels: p.Labels}}
	}
	return suggest.Party{Entity: p.Entity, CIDR: p.Cidr}
}

// Add adds the answer of a node.
func (c *SeenCluster) Add(answer *varvev1.SuggestNodeResponse) {
	if c.connections == nil {
		c.connections = map[string]*joined{}
	}
	parties, names := make([]suggest.Party, len(answer.Parties)), make([]string, len(answer.Parties))
	for i, p := range answer.Parties {
		parties[i] = partyOf(p)
		names[i] = parties[i].String() + " " + parties[i].CIDR
	}
	for _, x := range answer.Connections {
		if int(max(x.From, x.To)) >= len(parties) {
			continue
		}
		key := fmt.Sprintln(names[x.From], names[x.To], x.Protocol, x.Port)
		if c.connections[key] == nil {
			c.connections[key] = &joined{flows: map[string]*counted{}}
		}
		c.connections[key].add(x, parties[x.From], parties[x.To])
	}
}

func (j *joined) add(x *varvev1.SeenConnection, from, to suggest.Party) {
	j.left, j.reached, j.refused = j.left || x.LeftClient, j.reached || x.ReachedServer, j.refused || x.Refused
	j.answered, j.failed = j.answered || x.Answered, j.failed || x.Failed
	key := fmt.Sprint(x.DnsRules, x.EgressRequests, "\x00", x.IngressRequests)
	if j.flows[key] == nil {
		from.Only, to.Only = contentOf(x.DnsRules, x.EgressRequests), contentOf(nil, x.IngressRequests)
		j.flows[key] = &counted{Flow: suggest.Flow{From: from, To: to, Protocol: x.Protocol, Port: x.Port}}
	}
	f := j.flows[key]
	f.Evidence.Add(suggest.Evidence{FirstNS: x.FirstUnixNs, LastNS: x.LastUnixNs})
	f.atClient, f.atServer = f.atClient+x.CountAtClient, f.atServer+x.CountAtServer
	f.passed = f.passed || x.LeftClient || x.ReachedServer
}

// contentOf converts the rules of a [varvev1.SeenConnection]; nil if there are none.
func contentOf(dns []string, requests string) *suggest.Content {
	rules, _ := policy.ParseL7Rules(requests) // nil for an empty text
	return intent.ContentOf(dns, rules)
}

// Connections returns them in a stable order. Allowed are those that a server's ingress let in, and those that left a client
// and that no server refused.
func (c *SeenCluster) Connections() (all []intent.Connection) {
	for _, key := range slices.Sorted(maps.Keys(c.connections)) {
		j := c.connections[key]
		allowed := j.reached || (j.left && !j.refused)
		for _, content := range slices.Sorted(maps.Keys(j.flows)) {
			f := j.flows[content]
			f.Evidence.Count = max(f.atClient, f.atServer)
			all = append(all, intent.Connection{Flow: f.Flow, Allowed: allowed && f.passed, Denied: j.refused, Unanswered: j.failed && !j.answered})
		}
	}
	return all
}
