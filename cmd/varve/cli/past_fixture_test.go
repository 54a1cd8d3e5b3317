package cli

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service/servicespec"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
)

const (
	storedPolicy = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: guard},
 spec: {endpointSelector: {matchLabels: {app: db}},
  ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}], egress: [{toFQDNs: [{matchName: api.example.com}]}]}}`
	storedServices = `
{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: lan}, spec: {blocks: [{cidr: 192.0.2.200/32}]}}
---
{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: all}, spec: {loadBalancerIPs: true}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPClusterConfig, metadata: {name: rack}, spec: {bgpInstances: [{name: main, localASN: 65001,
  peers: [{name: router, peerAddress: 192.0.2.254, peerASN: 65000, peerConfigRef: {name: router}}]}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPPeerConfig, metadata: {name: router},
 spec: {families: [{afi: ipv4, safi: unicast, advertisements: {}}]}}
---
{apiVersion: cilium.io/v2, kind: CiliumBGPAdvertisement, metadata: {name: pods}, spec: {advertisements: [{advertisementType: PodCIDR}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: store},
 spec: {type: LoadBalancer, selector: {app: db}, ports: [{port: 80}], loadBalancerSourceRanges: [198.51.100.0/24]}}
`
)

// storedPast has the state directories of one history at two moments.
type storedPast struct {
	// early has one node with the endpoint default/early, and late has an object of each kind.
	early, late string
	// earlyRevision is the last revision in early.
	earlyRevision log.Revision
}

// recorder gives each event a time, and keeps the records.
type recorder struct {
	testevent.Writer
	records []log.Record
}

func (r *recorder) add(role eventpb.Role, node string, events ...*eventpb.Event) {
	for _, e := range events {
		e.TimeUnixNs = at.Add(time.Duration(len(r.records)) * time.Second).UnixNano()
		record, result := r.Try(role, node, e)
		if result.Outcome != log.OutcomeApplied {
			r.T.Fatal(e.Stream, ": ", result)
		}
		r.records = append(r.records, record)
	}
}

// save writes the records so far into a new state directory.
func (r *recorder) save(t *testing.T) string {
	dir := t.TempDir()
	h, err := history.Open(filepath.Join(dir, "log", "history"), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Append(r.records); err != nil {
		t.Fatal(err)
	}
	if err := h.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

func storePast(t *testing.T) (p storedPast) {
	const admin, node = eventpb.Role_ROLE_ADMIN, eventpb.Role_ROLE_NODE
	r := &recorder{Writer: testevent.Writer{T: t, Cluster: "default", State: fsm.New("default")}}
	join := func(name, cidr string, last byte) {
		r.add(node, name, testevent.Node(name, func(n *eventpb.NodeJoined) {
			n.Addresses, n.TunnelAddresses, n.EndpointCidrs = [][]byte{{192, 0, 2, last}}, [][]byte{{192, 0, 2, last}}, []string{cidr}
			n.LbMode = "none"
			n.Corrections = fsm.View{}.MissingCorrections()
		}))
	}
	join("alpha", "10.0.0.0/24", 1)
	r.add(node, "alpha", testevent.Endpoint("alpha", "early", 9))
	assert := func(to string) {
		set := &eventpb.AssertionSet{Ref: &eventpb.AssertionRef{Namespace: "default", Name: to}, Expect: eventpb.AssertionSet_ONLY, To: to}
		set.From = []string{"namespace:default", "world", "remote-node"}
		r.add(admin, "alpha", &eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: set}})
	}
	assert("early")
	p.early, p.earlyRevision = r.save(t), log.Revision(len(r.records))

	join("bravo", "10.0.1.0/24", 2)
	r.add(node, "alpha", testevent.Endpoint("alpha", "web", 10),
		testevent.Endpoint("alpha", "db", 11, func(e *eventpb.EndpointCreated) {
			e.Addresses = append(e.Addresses, []byte{0x20, 1, 0xd, 0xb8, 15: 1})
		}),
		testevent.Endpoint("alpha", "adopted", 12, func(e *eventpb.EndpointCreated) { e.Adopted = true }))
	r.add(admin, "alpha", testevent.Policies(t, storedPolicy)...)
	assert("db")
	expires := at.Add(time.Hour).UnixNano()
	r.add(admin, "alpha",
		&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
			CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()},
		}},
		&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: "shop"}}},
		&eventpb.Event{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{
			Ipv4Pool: &eventpb.Pool{Cidr: "10.244.0.0/14", MaskSize: 24},
			Ipv6Pool: &eventpb.Pool{Cidr: "fd00:10:244::/48", MaskSize: 64},
		}}},
		&eventpb.Event{Payload: &eventpb.Event_ClusterConnected{ClusterConnected: &eventpb.ClusterConnected{
			Name: "west", OwnName: "west", Authority: []byte("west"), Addresses: []string{"192.0.2.101:4747"}, Ranges: []string{"10.8.0.0/16"},
		}}},
		&eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
			Id: "abcdef", Kind: eventpb.CredentialKind_TOKEN, Role: node, SecretHash: bytes.Repeat([]byte{1}, 32), ExpiresUnixNs: expires,
		}}},
		&eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
			Id: "123456", Kind: eventpb.CredentialKind_CERTIFICATE, Role: admin, Name: "anna", ExpiresUnixNs: expires,
		}}},
	)
	parsed, err := servicespec.Parse("test", []byte(storedServices))
	if err != nil {
		t.Fatal(err)
	}
	for _, set := range parsed.Edge {
		r.add(admin, "alpha", &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
	}
	r.add(admin, "alpha",
		&eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: parsed.Services[0]}},
		&eventpb.Event{
			Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{Ref: parsed.Services[0].Ref, SinceUnixNs: 1}},
		},
		&eventpb.Event{Payload: &eventpb.Event_AddressesMoved{AddressesMoved: &eventpb.AddressesMoved{
			Moves: []*eventpb.AddressMove{{Addresses: [][]byte{{192, 0, 2, 200}}, Node: "alpha", Reason: "it is new"}},
		}}},
	)
	r.add(node, "alpha", &eventpb.Event{JournalSeq: 1, Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{
		Node: "alpha",
		Endpoints: []*eventpb.DnsNames{{
			Ref:         &eventpb.EndpointRef{Namespace: "default", Name: "db"},
			Incarnation: 1,
			Names:       []*eventpb.DnsName{{Name: "api.example.com.", Opened: [][]byte{{203, 0, 113, 7}}}},
		}},
	}}})
	p.late = r.save(t)
	return p
}

// tempFile writes a text into a new file, and returns its path.
func tempFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "input.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
