package fsm

import (
	"bytes"
	"crypto/ed25519"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const (
	testCluster = "test"
	second      = int64(1_000_000_000)
)

// option changes an event that one of the constructors below made.
type option func(*eventpb.Event)

func at(ns int64) option         { return func(e *eventpb.Event) { e.TimeUnixNs = ns } }
func id(request string) option   { return func(e *eventpb.Event) { e.RequestId = request } }
func seq(n uint64) option        { return func(e *eventpb.Event) { e.JournalSeq = n } }
func from(node string) option    { return func(e *eventpb.Event) { e.Origin.Node = node } }
func stream(name string) option  { return func(e *eventpb.Event) { e.Stream = name } }
func expect(rev uint64) option   { return func(e *eventpb.Event) { e.ExpectedRevision = &rev } }
func cluster(name string) option { return func(e *eventpb.Event) { e.Origin.Cluster = name } }
func as(role eventpb.Role) option {
	return func(e *eventpb.Event) { e.Actor.Role = role }
}

// with changes the EndpointCreated of an event.
func with(change func(*eventpb.EndpointCreated)) option {
	return func(e *eventpb.Event) { change(e.GetEndpointCreated()) }
}

func event(role eventpb.Role, node string, payload *eventpb.Event, options []option) *eventpb.Event {
	e := payload
	e.Actor = &eventpb.Actor{Role: role, Name: "test"}
	e.Origin = &eventpb.Origin{Cluster: testCluster, Node: node}
	if s, err := log.StreamOf(e); err == nil {
		e.Stream = s
	}
	for _, o := range options {
		o(e)
	}
	return e
}

func admin(payload *eventpb.Event, options []option) *eventpb.Event {
	return event(eventpb.Role_ROLE_ADMIN, "n1", payload, options)
}

func fact(node string, payload *eventpb.Event, options []option) *eventpb.Event {
	return event(eventpb.Role_ROLE_NODE, node, payload, options)
}

func labels(pairs ...string) map[string]string {
	if len(pairs) == 0 {
		return nil
	}
	m := map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		m[pairs[i]] = pairs[i+1]
	}
	return m
}

func cnp(namespace, name string) *eventpb.PolicyRef {
	return &eventpb.PolicyRef{Kind: policy.KindCiliumNetworkPolicy, Namespace: namespace, Name: name}
}

// setPolicy sets a policy that allows the world to reach endpoints with the label app=APP.
func setPolicy(ref *eventpb.PolicyRef, app string, options ...option) *eventpb.Event {
	requirements := []*eventpb.Requirement{{Key: "any:app", Operator: eventpb.Requirement_IN, Values: []string{app}}}
	if ref.Namespace != "" {
		requirements = append(requirements, &eventpb.Requirement{
			Key: "k8s:" + policy.KeyNamespace, Operator: eventpb.Requirement_IN, Values: []string{ref.Namespace},
		})
	}
	return admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: &eventpb.PolicySet{
		Ref: ref,
		Specs: []*eventpb.PolicySpec{{
			Subject:            &eventpb.Selector{Requirements: requirements},
			DefaultDenyIngress: true,
			Ingress: []*eventpb.Rule{{
				Peers: []*eventpb.Peer{{Peer: &eventpb.Peer_Entity{Entity: "world"}}},
				Ports: []*eventpb.Port{{Protocol: 6, First: 80, Last: 80}},
			}},
		}},
	}}}, options)
}

func deletePolicy(ref *eventpb.PolicyRef, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: ref}}}, options)
}

func setNamespace(name string, l map[string]string, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: name, Labels: l}}}, options)
}

func deleteNamespace(name string, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_NamespaceDeleted{NamespaceDeleted: &eventpb.NamespaceDeleted{Name: name}}}, options)
}

func ip(s string) []byte { return netip.MustParseAddr(s).AsSlice() }

// create makes endpoint NAMESPACE/NAME on a node. The address may be "".
func create(node, namespace, name string, incarnation uint64, address string, l map[string]string, options ...option) *eventpb.Event {
	c := &eventpb.EndpointCreated{
		Ref: &eventpb.EndpointRef{Namespace: namespace, Name: name}, Incarnation: incarnation, Node: node,
		Labels: l, Mac: []byte{2, 0, 0, 0, 0, 1},
	}
	if address != "" {
		c.Addresses = [][]byte{ip(address)}
	}
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: c}}, options)
}

// setWorkload describes workload NAMESPACE/NAME, as an orchestrator would.
func setWorkload(namespace, name, uid string, l map[string]string, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_WorkloadSet{WorkloadSet: &eventpb.WorkloadSet{
		Ref: &eventpb.EndpointRef{Namespace: namespace, Name: name}, Uid: uid, Labels: l,
	}}}, options)
}

func deleteWorkload(namespace, name, uid string, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_WorkloadDeleted{WorkloadDeleted: &eventpb.WorkloadDeleted{
		Ref: &eventpb.EndpointRef{Namespace: namespace, Name: name}, Uid: uid,
	}}}, options)
}

// ofWorkload says that the endpoint belongs to a workload.
func ofWorkload(uid string) option {
	return with(func(c *eventpb.EndpointCreated) { c.WorkloadUid = uid })
}

// epochOf sets the event's epoch.
func epochOf(n uint64) option { return func(e *eventpb.Event) { e.Epoch = n } }

func update(node, namespace, name string, incarnation uint64, l map[string]string, options ...option) *eventpb.Event {
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_EndpointUpdated{EndpointUpdated: &eventpb.EndpointUpdated{
		Ref: &eventpb.EndpointRef{Namespace: namespace, Name: name}, Incarnation: incarnation, Labels: l,
	}}}, options)
}

func deleteEndpoint(node, namespace, name string, incarnation uint64, options ...option) *eventpb.Event {
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{
		Ref: &eventpb.EndpointRef{Namespace: namespace, Name: name}, Incarnation: incarnation,
	}}}, options)
}

func join(node string, addresses []string, options ...option) *eventpb.Event {
	j := &eventpb.NodeJoined{Name: node}
	for _, a := range addresses {
		j.Addresses = append(j.Addresses, ip(a))
	}
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: j}}, options)
}

// joinServer lets a machine join, or report its facts again. It names its ranges itself, or
// gets them from the pools.
func joinServer(node, server string, fromPools bool, cidrs []string, options ...option) *eventpb.Event {
	e := join(node, nil, options...)
	j := e.GetNodeJoined()
	j.ServerId, j.FromPools, j.EndpointCidrs = server, fromPools, cidrs
	return e
}

// byServer sets the machine from which the event comes.
func byServer(id string) option { return func(e *eventpb.Event) { e.Origin.ServerId = id } }

func configure(pool4 string, mask4 uint32, pool6 string, mask6 uint32, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_ClusterConfigured{ClusterConfigured: &eventpb.ClusterConfigured{
		Ipv4Pool: &eventpb.Pool{Cidr: pool4, MaskSize: mask4}, Ipv6Pool: &eventpb.Pool{Cidr: pool6, MaskSize: mask6},
	}}}, options)
}

func issue(id string, kind eventpb.CredentialKind, role eventpb.Role, expires int64, options ...option) *eventpb.Event {
	c := &eventpb.CredentialIssued{Id: id, Kind: kind, Role: role, Name: "anna", ExpiresUnixNs: expires}
	if kind == eventpb.CredentialKind_TOKEN {
		c.SecretHash = bytes.Repeat([]byte{7}, 32)
	}
	return admin(&eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: c}}, options)
}

func revoke(id string, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: id}}}, options)
}

func addRange(node, cidr string, ipv6 bool, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_NodeRangeAdded{NodeRangeAdded: &eventpb.NodeRangeAdded{Name: node, EndpointCidr: cidr, Ipv6: ipv6}}}, options)
}

func updateNode(node string, addresses []string, cidrs []string, options ...option) *eventpb.Event {
	u := &eventpb.NodeUpdated{Name: node, EndpointCidrs: cidrs}
	for _, a := range addresses {
		u.Addresses = append(u.Addresses, ip(a))
	}
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_NodeUpdated{NodeUpdated: u}}, options)
}

func leave(node string, options ...option) *eventpb.Event {
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: node}}}, options)
}

// observe reports DNS answers of an endpoint: addresses, and the second at which each
// expires.
func observe(node, namespace, name string, incarnation uint64, asked string, told map[string]int64, options ...option) *eventpb.Event {
	o := &eventpb.DnsObserved{Node: node, Ref: &eventpb.EndpointRef{Namespace: namespace, Name: name}, Incarnation: incarnation, Name: asked}
	var addrs []netip.Addr
	for a := range told {
		addrs = append(addrs, netip.MustParseAddr(a))
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, a := range addrs {
		o.Addresses = append(o.Addresses, &eventpb.DnsAddress{Address: a.AsSlice(), ExpiresUnixNs: told[a.String()] * second})
	}
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: o}}, options)
}

// changed reports which addresses of a name opened (+) and closed (-) for endpoint
// default/web: "+203.0.113.1 -203.0.113.2".
func changed(node string, incarnation uint64, asked, what string, options ...option) *eventpb.Event {
	n := &eventpb.DnsName{Name: asked}
	for _, word := range strings.Fields(what) {
		a := netip.MustParseAddr(word[1:]).AsSlice()
		if word[0] == '+' {
			n.Opened = append(n.Opened, a)
		} else {
			n.Closed = append(n.Closed, a)
		}
	}
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_DnsChanged{DnsChanged: &eventpb.DnsChanged{
		Node: node, Endpoints: []*eventpb.DnsNames{{Ref: &eventpb.EndpointRef{Namespace: "default", Name: "web"}, Incarnation: incarnation, Names: []*eventpb.DnsName{n}}},
	}}}, options)
}

func collected(node, namespace, name string, incarnation uint64, asked string, gone []string, options ...option) *eventpb.Event {
	o := &eventpb.DnsCollected{Node: node, Ref: &eventpb.EndpointRef{Namespace: namespace, Name: name}, Incarnation: incarnation, Name: asked}
	for _, a := range gone {
		o.Addresses = append(o.Addresses, ip(a))
	}
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_DnsCollected{DnsCollected: o}}, options)
}

func marshal(t testing.TB, e *eventpb.Event) []byte {
	t.Helper()
	b, err := log.Marshal(e)
	if err != nil {
		t.Fatalf("marshal %v: %v", e, err)
	}
	return b
}

// fold is a State with the records that it has made.
type fold struct {
	*State
	t       testing.TB
	records []log.Record
}

func newFold(t testing.TB) *fold { return &fold{State: New(testCluster), t: t} }

func (f *fold) do(e *eventpb.Event) log.Result {
	f.t.Helper()
	record, result, err := f.Apply(marshal(f.t, e))
	if err != nil {
		f.t.Fatalf("%v: %v", e, err)
	}
	if record.Revision != 0 {
		f.records = append(f.records, record)
	}
	return result
}

// ok applies events, all of which must be accepted. It returns the last revision.
func (f *fold) ok(events ...*eventpb.Event) log.Revision {
	f.t.Helper()
	for _, e := range events {
		if r := f.do(e); r.Outcome != log.OutcomeApplied {
			f.t.Fatalf("%v: outcome %d: %s", e, r.Outcome, r.Reason)
		}
	}
	return f.revision
}

func (f *fold) identity(namespace, name string) uint32 {
	f.t.Helper()
	e, ok := f.View().Endpoint(EndpointRef{namespace, name})
	if !ok {
		f.t.Fatalf("endpoint %s/%s does not exist", namespace, name)
	}
	return e.Identity
}

func openSession(client string, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: client}}}, options)
}

func note(stream, json string, options ...option) *eventpb.Event {
	return admin(&eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: json}}}, options)
}

func inSession(id, seq uint64) option {
	return func(e *eventpb.Event) { e.Session, e.SessionSeq = id, seq }
}

// contents has everything that a View shows, to compare two Views.
type contents struct {
	Revision   log.Revision
	Chain      log.Hash
	TimeNS     int64
	Cluster    string
	Digest     log.Hash
	Namespaces []*Namespace
	Nodes      []*Node
	Identities []*Identity
	Endpoints  []*Endpoint
	Policies   []*Policy
	Names      []*Name
	Requests   []*request
	Parts      []*part
	Sessions   []*session
	Answers    []*answers
	Notes      []*Note
	Rewinds    []*Rewind
	Next       uint32

	Credentials []*Credential
	Settings    *Settings
	Servers     []string

	Services  []*Service
	Lists     []*BackendList
	Backends  []*Backend
	Indexes   []string
	Workloads []*Workload
	Epoch     uint64
	Clusters  []*Cluster
	Groups    []*Group
	Exports   []*Export

	Edge       []*VIPConfig
	Announcers []*Announcer
	Waiting    []string
	Conditions []*Condition
	Assertions []*Assertion
}

func contentsOf(v View) contents {
	return contents{
		v.Revision(), v.Chain(), v.TimeNS(), v.Cluster(), v.Digest(),
		slices.Collect(v.Namespaces()), slices.Collect(v.AllNodes()), slices.Collect(v.Identities()),
		slices.Collect(v.AllEndpoints()), slices.Collect(v.Policies()), slices.Collect(v.Names()), slices.Collect(v.tables().requests.all()), slices.Collect(all(v.tables().parts)),
		slices.Collect(all(v.tables().sessions)), slices.Collect(all(v.tables().answers)), slices.Collect(v.Notes()),
		slices.Collect(v.Rewinds()),
		v.tables().nextIdentity,
		slices.Collect(all(v.tables().credentials)), v.tables().settings, append(tree(v.tables().servers).Keys(), tree(v.tables().servers).Values()...),
		slices.Collect(v.Services()), slices.Collect(v.BackendLists()), slices.Collect(v.Backends()),
		slices.Concat(tree(v.tables().listsOf).Keys(), tree(v.tables().listsByAddr).Keys(), tree(v.tables().claims).Keys(), tree(v.tables().private).Keys(), tree(v.tables().hostPorts).Keys(),
			tree(v.tables().nodeServices).Keys(), tree(v.tables().machineAddrs).Keys(), tree(v.tables().announcersOf).Keys()),
		slices.Collect(v.Workloads()), v.Epoch(),
		slices.Collect(v.RemoteClusters()), slices.Collect(v.Groups()), slices.Collect(v.Exports()),
		slices.Collect(all(v.tables().edge)), slices.Collect(v.Announcers()), tree(v.tables().waiting).Keys(), slices.Collect(v.Conditions()),
		slices.Collect(v.Assertions()),
	}
}

var compareContents = []cmp.Option{
	protocmp.Transform(),
	cmp.Comparer(func(a, b *policy.Policy) bool { return proto.Equal(a.Set, b.Set) && a.SamePeers(b) }),
	cmp.AllowUnexported(request{}, requestID{}, part{}, session{}, answers{}, VIPConfig{}),
	cmpopts.IgnoreFields(part{}, "policies"), // follow from set
	cmp.Comparer(func(a, b netip.Addr) bool { return a == b }),
	cmp.Comparer(func(a, b netip.Prefix) bool { return a == b }),
}

func sameViews(t interface{ Fatalf(string, ...any) }, what string, got, want View) {
	if diff := cmp.Diff(contentsOf(want), contentsOf(got), compareContents...); diff != "" {
		t.Fatalf("%s (-want +got):\n%s", what, diff)
	}
}

// digestFromScratch computes the digest from all rows.
func digestFromScratch(v View) log.Hash {
	s := New(v.Cluster())
	s.nextIdentity = v.tables().nextIdentity
	for n := range v.Namespaces() {
		s.putNamespace(*n)
	}
	for n := range v.AllNodes() {
		s.putNode(*n)
	}
	for i := range v.Identities() {
		s.putIdentity(*i)
	}
	for e := range v.AllEndpoints() {
		s.putEndpoint(e.Ref.key(), *e)
	}
	for p := range v.Policies() {
		s.putPolicy(*p)
	}
	for n := range v.Names() {
		s.putName(nameKey(n.Endpoint.key(), n.Name), *n)
	}
	for r := range v.tables().requests.all() {
		s.rememberRequest(r)
	}
	for p := range all(v.tables().parts) {
		s.putPart(*p)
	}
	for x := range all(v.tables().sessions) {
		s.putSession(*x)
	}
	for a := range all(v.tables().answers) {
		put(s, s.answers, &s.write.answers, string(answersKey(nil, a.session, a.block)), *a)
	}
	for n := range v.Notes() {
		s.putNote(*n)
	}
	for r := range v.Rewinds() {
		put(s, s.rewinds, &s.write.rewind, r.Revision, *r)
	}
	for x := range all(v.tables().credentials) {
		s.putCredential(*x)
	}
	s.settings = v.tables().settings
	for x := range v.Services() {
		s.putService(*x)
	}
	for l := range v.BackendLists() {
		s.putList(*l)
	}
	for b := range v.Backends() {
		s.putBackend(*b)
	}
	for w := range v.Workloads() {
		put(s, s.workloads, &s.write.workload, w.Ref.key(), *w)
	}
	s.settings, s.followerEpoch, s.correctedAt, s.recovery = v.tables().settings, v.Epoch(), v.tables().correctedAt, v.Recovery()
	s.rotation, s.forgotten = v.Rotation(), v.tables().forgotten
	s.upgrade, s.policySettings = v.FinishedUpgrade(), v.PolicySettings()
	for x := range v.RemoteClusters() {
		s.putCluster(*x)
	}
	for g := range v.Groups() {
		put(s, s.groups, &s.write.group, g.ID, *g)
	}
	for a := range v.Assertions() {
		s.putAssertion(*a)
	}
	for x := range v.Exports() {
		s.putExport(*x)
	}
	for o := range all(v.tables().edge) {
		s.putEdge(*o)
	}
	for a := range v.Announcers() {
		s.putAnnouncer(*a)
	}
	for x := range v.Conditions() {
		s.putCondition(*x)
	}
	return s.sum()
}

// setKey makes a node join with key number. If before is not 0, key before signs the new
// key.
func setKey(node string, number, before byte, options ...option) *eventpb.Event {
	key := func(n byte) ed25519.PrivateKey {
		return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{n}, ed25519.SeedSize))
	}
	e := join(node, nil, options...)
	j := e.GetNodeJoined()
	j.Key = key(number).Public().(ed25519.PublicKey)
	if before != 0 {
		j.KeySignature = ed25519.Sign(key(before), log.KeyStatement(testCluster, node, j.Key))
	}
	return e
}

// rewound reports that the log was restored from a backup with the state of a View.
func rewound(node string, v View, known log.Revision, options ...option) *eventpb.Event {
	chain := v.Chain()
	return fact(node, &eventpb.Event{Payload: &eventpb.Event_BackupRestored{BackupRestored: &eventpb.BackupRestored{
		Node: node, Revision: uint64(v.Revision()), Chain: chain[:], Known: uint64(known), Witnesses: []string{"kernel"},
	}}}, options)
}

func snapshot(t testing.TB, v View) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := v.WriteSnapshot(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func restore(t testing.TB, b []byte) *State {
	t.Helper()
	s, err := ReadSnapshot(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func addr(n int) string { return fmt.Sprintf("10.%d.%d.%d", 1+n>>16, n>>8&255, n&255) }

func sameTree[V comparable](a, b sorted[string, V]) bool {
	return slices.Equal(tree(a).Keys(), tree(b).Keys()) && slices.Equal(tree(a).Values(), tree(b).Values())
}
