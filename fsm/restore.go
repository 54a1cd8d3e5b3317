package fsm

import (
	"cmp"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// loader makes a State from a snapshot's records. It trusts none of them: it refuses a file
// that no State wrote, and repairs nothing.
type loader struct {
	s      *State
	digest log.Hash
	// section and key are those of the previous record. The sections have a fixed order,
	// and the rows of each are sorted by key.
	section int
	key     string
	ids     map[nodeEndpoint]bool

	// compiled is the policy of the present record, if it is one that compiles.
	compiled *policy.Policy
	scratch  []byte
}

type nodeEndpoint struct {
	node string
	id   uint32
}

func newLoader(h *eventpb.SnapshotHeader) (*loader, error) {
	s := New(h.Cluster)
	l := &loader{s: s, ids: map[nodeEndpoint]bool{}}
	var ok bool
	if l.digest, ok = hashOf(h.Digest); !ok {
		return nil, corruptf("digest: %d bytes, want 32", len(h.Digest))
	}
	if s.chain, ok = hashOf(h.Chain); !ok {
		return nil, corruptf("chain: %d bytes, want 32", len(h.Chain))
	}
	if h.Format != snapshotFormat {
		return nil, corruptf("format %d never existed", h.Format)
	}
	if h.NextIdentity < minIdentity || h.NextIdentity > maxIdentity {
		return nil, corruptf("next_identity: %d", h.NextIdentity)
	}
	if h.TimeUnixNs < 0 || (h.Revision == 0) != s.chain.IsZero() {
		return nil, corruptf("revision %d at time %d has chain %s", h.Revision, h.TimeUnixNs, s.chain)
	}
	s.followerEpoch = h.Epoch
	s.revision, s.timeNS, s.nextIdentity = log.Revision(h.Revision), h.TimeUnixNs, h.NextIdentity
	return l, errors.Join(l.corrections(h.Corrections), l.recovery(h.Recovery), l.setBacks(h.SetBacks), l.rotation(h.Rotation), l.forgotten(h.Forgotten),
		l.upgrade(h.Upgrade))
}

func hashOf(b []byte) (h log.Hash, ok bool) {
	copy(h[:], b)
	return h, len(b) == len(h)
}

func (l *loader) add(r *eventpb.SnapshotRecord) error {
	switch p := r.Record.(type) {
	case *eventpb.SnapshotRecord_Namespace:
		return recordError("namespace", p.Namespace.GetSet().GetName(), l.namespace(p.Namespace))
	case *eventpb.SnapshotRecord_Node:
		return recordError("node", p.Node.GetJoined().GetName(), l.node(p.Node))
	case *eventpb.SnapshotRecord_Identity:
		return recordError("identity", fmt.Sprint(p.Identity.GetId()), l.identity(p.Identity))
	case *eventpb.SnapshotRecord_Endpoint:
		ref := p.Endpoint.GetCreated().GetRef()
		if err := l.endpoint(p.Endpoint); err != nil {
			return recordError("endpoint", ref.GetNamespace()+"/"+ref.GetName(), err)
		}
		return nil
	case *eventpb.SnapshotRecord_RemoteEndpoint:
		ref := p.RemoteEndpoint.GetEndpoint().GetRef()
		return recordError("endpoint", ref.GetNamespace()+"/"+ref.GetName(), l.remoteEndpoint(p.RemoteEndpoint))
	case *eventpb.SnapshotRecord_Cluster:
		return recordError("cluster", p.Cluster.GetConnected().GetName(), l.cluster(p.Cluster))
	case *eventpb.SnapshotRecord_Policy:
		return recordError("policy", p.Policy.GetSet().GetRef().GetName(), l.policy(p.Policy))
	case *eventpb.SnapshotRecord_Request:
		return recordError("request", p.Request.GetId(), l.request(p.Request))
	case *eventpb.SnapshotRecord_Name:
		return recordError("name", p.Name.GetName(), l.name(p.Name))
	case *eventpb.SnapshotRecord_Part:
		return recordError("part", fmt.Sprint(p.Part.GetStaged().GetPart()), l.part(p.Part))
	case *eventpb.SnapshotRecord_Session:
		return recordError("session", fmt.Sprint(p.Session.GetId()), l.session(p.Session))
	case *eventpb.SnapshotRecord_Note:
		return recordError("note", p.Note.GetStream(), l.note(p.Note))
	case *eventpb.SnapshotRecord_Rewind:
		return recordError("rewind", fmt.Sprint(p.Rewind.GetRevision()), l.rewind(p.Rewind))
	case *eventpb.SnapshotRecord_Credential:
		return recordError("credential", p.Credential.GetIssued().GetId(), l.credential(p.Credential))
	case *eventpb.SnapshotRecord_Settings:
		return recordError("settings", "cluster", l.settings(p.Settings))
	case *eventpb.SnapshotRecord_Service:
		return recordError("service", p.Service.GetSet().GetRef().GetName(), l.service(p.Service))
	case *eventpb.SnapshotRecord_Backends:
		return recordError("list of backends", p.Backends.GetRef().GetName(), l.backendList(p.Backends))
	case *eventpb.SnapshotRecord_Backend:
		if err := l.backend(p.Backend); err != nil {
			return recordError("backend", fmt.Sprintf("%s %x", p.Backend.GetRef().GetName(), p.Backend.GetBackend().GetAddress()), err)
		}
		return nil
	case *eventpb.SnapshotRecord_Group:
		return recordError("group", p.Group.GetGroup().GetId(), l.group(p.Group))
	case *eventpb.SnapshotRecord_Edge:
		return recordError("object", p.Edge.GetSet().GetRef().GetName(), l.edge(p.Edge))
	case *eventpb.SnapshotRecord_Announcer:
		return recordError("announcer", fmt.Sprintf("%x", p.Announcer.GetAddress()), l.announcer(p.Announcer))
	case *eventpb.SnapshotRecord_Condition:
		return recordError("condition", p.Condition.GetAssessed().GetName(), l.condition(p.Condition))
	case *eventpb.SnapshotRecord_Member:
		return recordError("member", p.Member.GetStream(), l.member(p.Member))
	case *eventpb.SnapshotRecord_PolicySettings:
		return recordError("policy settings", "cluster", l.policySettings(p.PolicySettings))
	case *eventpb.SnapshotRecord_Assertion:
		return recordError("assertion", p.Assertion.GetSet().GetRef().GetName(), l.assertion(p.Assertion))
	case *eventpb.SnapshotRecord_Export:
		return recordError("export", p.Export.GetExport().GetService().GetRef().GetName(), l.export(p.Export))
	case *eventpb.SnapshotRecord_Workload:
		return recordError("workload", p.Workload.GetSet().GetRef().GetName(), l.workload(p.Workload))
	default:
		return corruptf("the record is empty")
	}
}

func recordError(what, name string, err error) error {
	if err == nil {
		return nil
	}
	return corruptf("%s %.300q: %v", what, name, err)
}

// Sections, in the order of the file.
const (
	sectionNamespaces = iota
	sectionNodes
	sectionIdentities
	sectionEndpoints
	sectionPolicies
	sectionRequests
	sectionNames
	sectionParts
	sectionSessions
	sectionNotes
	sectionRewinds
	sectionCredentials
	sectionSettings
	sectionServices
	sectionBackendLists
	sectionBackends
	sectionWorkloads
	sectionClusters
	sectionGroups
	sectionExports
	sectionEdge
	sectionAnnouncers
	sectionConditions
	sectionMembers
	sectionPolicySettings
	sectionAssertions
)

// next checks that the record comes after the previous one. key must not be empty.
func (l *loader) next(section int, key string) error {
	if cmp.Or(cmp.Compare(l.section, section), cmp.Compare(l.key, key)) >= 0 {
		return errors.New("the record is out of order")
	}
	l.section, l.key = section, key
	return nil
}

// revisions checks that all are revisions of this log, in ascending order.
func (l *loader) revisions(revs ...uint64) error {
	last := uint64(1)
	for _, r := range revs {
		if r < last || r > uint64(l.s.revision) {
			return fmt.Errorf("revision %d is not from %d to %d", r, last, l.s.revision)
		}
		last = r
	}
	return nil
}

func (l *loader) namespace(pb *eventpb.SnapshotNamespace) error {
	n := Namespace{Name: pb.GetSet().GetName(), Labels: pb.GetSet().GetLabels(), Revision: log.Revision(pb.Revision)}
	if err := checkNamespace(n.Name, n.Labels, maxManyLabels); err != nil {
		return err
	}
	if err := l.next(sectionNamespaces, n.Name); err != nil {
		return err
	}
	l.s.putNamespace(n)
	return l.revisions(pb.Revision)
}

func (l *loader) node(pb *eventpb.SnapshotNode) error {
	n, err := anyNodeRow(pb.GetJoined())
	if err != nil {
		return err
	}
	if pb.NextEndpointId == 0 {
		return errors.New("next_endpoint_id is 0")
	}
	if err := l.next(sectionNodes, n.Name); err != nil {
		return err
	}
	n.Left, n.JournalSeq, n.DNSSeq, n.NextEndpointID = pb.Left, pb.JournalSeq, pb.DnsSeq, pb.NextEndpointId
	n.Revision = log.Revision(pb.Revision)
	if n.AddedRanges = int(pb.AddedRanges); n.AddedRanges > len(n.EndpointCIDRs) {
		return fmt.Errorf("%d added ranges, but only %d in all", n.AddedRanges, len(n.EndpointCIDRs))
	}
	if err := checkLabels(pb.OrchestratorLabels, maxManyLabels); err != nil {
		return err
	}
	n.OrchestratorLabels = pb.OrchestratorLabels
	if n.Encryption, err = encryptionOf(pb.Encryption); err != nil {
		return err
	}
	if n.Encryption != nil && n.Cluster() == "" {
		if err := l.revisions(pb.Encryption.Since, pb.Encryption.Revision); err != nil {
			return fmt.Errorf("encryption: %w", err)
		}
	}
	set := []uint64{}
	for _, k := range pb.Keys {
		if len(k.GetKey()) != ed25519.PublicKeySize {
			return fmt.Errorf("a key has %d bytes", len(k.GetKey()))
		}
		set = append(set, k.Revision)
		n.Keys = append(n.Keys, NodeKey{[ed25519.PublicKeySize]byte(k.Key), log.Revision(k.Revision)})
	}
	if len(n.Keys) > maxNodeKeys {
		return fmt.Errorf("%d keys are too many", len(n.Keys))
	}
	if err := l.revisions(append(set, pb.Revision)...); err != nil {
		return err
	}
	if !n.Left {
		if name, taken := tree(l.s.servers).Get(n.ServerID); taken {
			return fmt.Errorf("server_id %s: node %s has the same", n.ServerID, name)
		}
	}
	l.s.putNode(n)
	return nil
}

func (l *loader) identity(pb *eventpb.SnapshotIdentity) error {
	i := Identity{
		ID:               pb.Id,
		Revision:         log.Revision(pb.Revision),
		ReleasedRevision: log.Revision(pb.ReleasedRevision),
		ReleasedTimeNS:   pb.ReleasedTimeUnixNs,
	}
	if i.ID < minIdentity || i.ID > maxRemoteIdentity {
		return fmt.Errorf("the number is not between %d and %d", minIdentity, maxRemoteIdentity)
	}
	for _, text := range pb.Labels {
		label, err := policy.ParseLabel(text)
		if err != nil {
			return err
		}
		if label.String() != text {
			return fmt.Errorf("label %q is not canonical", text)
		}
		i.Labels = append(i.Labels, label)
	}
	if !policy.NewLabels(i.Labels...).Equal(i.Labels) {
		return errors.New("labels are not sorted")
	}
	key := string(labelKey(nil, i.Labels))
	if other, ok := tree(l.s.byLabels).Get(key); ok {
		return fmt.Errorf("identity %d has the same labels", other)
	}
	if err := l.next(sectionIdentities, fmt.Sprintf("%08d", i.ID)); err != nil {
		return err
	}
	released := pb.Revision
	if i.ReleasedRevision == 0 {
		if i.ReleasedTimeNS != 0 {
			return fmt.Errorf("it has a time of release, %d, but no revision of release", i.ReleasedTimeNS)
		}
	} else if released = pb.ReleasedRevision; i.ReleasedTimeNS < 0 || i.ReleasedTimeNS > l.s.timeNS {
		return fmt.Errorf("released at time %d, but the log ends at time %d", i.ReleasedTimeNS, l.s.timeNS)
	}
	tree(l.s.byLabels).Set(key, i.ID)
	l.s.countRemote(i.ID, 1)
	l.s.putIdentity(i)
	return l.revisions(pb.Revision, released)
}

func endpointOf(pb *eventpb.SnapshotEndpoint) (Endpoint, error) {
	e, err := endpointRow(pb.GetCreated(), maxManyLabels)
	e.ID, e.Identity, e.NoInterface = pb.Id, pb.Identity, pb.NoInterface
	e.Created, e.Revision = log.Revision(pb.CreatedRevision), log.Revision(pb.Revision)
	e.IdentityRevision = log.Revision(pb.IdentityRevision)
	return e, err
}

func (l *loader) endpoint(pb *eventpb.SnapshotEndpoint) error {
	e, err := endpointOf(pb)
	if err != nil {
		return err
	}
	key := e.Ref.key()
	if err := l.next(sectionEndpoints, key); err != nil {
		return err
	}
	node, ok := l.s.node(e.Node)
	if !ok || node.Left {
		return fmt.Errorf("node %s is not in the cluster", e.Node)
	}
	at := nodeEndpoint{node.Name, e.ID}
	if e.ID == 0 || e.ID >= node.NextEndpointID || l.ids[at] {
		return fmt.Errorf("id %d: the next id of node %s is %d, or another endpoint has the same", e.ID, e.Node, node.NextEndpointID)
	}
	l.ids[at] = true
	identity, ok := findCell(&l.s.write.identity, l.s.tables.identities, e.Identity)
	if !ok || identity.row.ReleasedRevision != 0 {
		return fmt.Errorf("identity %d is not in use", e.Identity)
	}
	l.scratch = workloadKey(l.scratch[:0], &e)
	need := l.s.needOf(e.Ref.Namespace, &e, l.scratch)
	if has, ok := l.s.identityOf(need); !ok || has != e.Identity {
		return fmt.Errorf("identity %d has the labels %s, want %s", e.Identity, identity.row.Labels, need.labels)
	}
	e.copyStrings(key, need, node)
	l.s.countRef(e.Identity, 1)
	l.s.indexPrivate(key, &e, true)
	l.s.indexHostPorts(key, &e, true)
	add(l.s, l.s.endpoints, &l.s.write.endpoint, key, e)
	return l.revisions(pb.CreatedRevision, pb.IdentityRevision, pb.Revision)
}

func (l *loader) policy(pb *eventpb.SnapshotPolicy) error {
	compiled := l.compiled
	if compiled == nil {
		var err error
		if compiled, err = policy.Compile(pb.Set); err != nil {
			return err
		}
	}
	if err := l.next(sectionPolicies, policyKey(compiled.Ref)); err != nil {
		return err
	}
	l.s.putPolicy(Policy{
		Policy:   compiled,
		Created:  log.Revision(pb.CreatedRevision),
		Revision: log.Revision(pb.Revision),
	})
	return l.revisions(pb.CreatedRevision, pb.Revision)
}

func (l *loader) request(pb *eventpb.SnapshotRequest) error {
	r := request{
		revision: log.Revision(pb.Revision),
		outcome:  log.Outcome(pb.Outcome),
		reason:   pb.Reason,
	}
	var ok bool
	if r.fingerprint, ok = hashOf(pb.Fingerprint); !ok {
		return fmt.Errorf("fingerprint: %d bytes, want 32", len(pb.Fingerprint))
	}
	rejected := uint32(log.OutcomeRejected)
	if pb.Outcome != uint32(log.OutcomeApplied) && pb.Outcome != rejected || (pb.Outcome == rejected) != (r.reason != "") {
		return fmt.Errorf("outcome %d does not go with the reason %.80q", pb.Outcome, r.reason)
	}
	if len(pb.Id) == 0 || len(pb.Id) > maxRequestID || len(r.reason) > maxReason {
		return fmt.Errorf("id of %d bytes or reason of %d bytes: the length is not allowed", len(pb.Id), len(r.reason))
	}
	r.id = newRequestID(pb.Id)
	if _, ok := l.s.requestOf(&r.id); ok {
		return errors.New("the request is given twice")
	}
	if l.s.requests.len() == requestWindow {
		return fmt.Errorf("more than %d requests", requestWindow)
	}
	if err := l.next(sectionRequests, string(binary.BigEndian.AppendUint64(l.scratch[:0], pb.Revision))); err != nil {
		return err
	}
	l.s.rememberRequest(&r)
	return l.revisions(pb.Revision)
}

func (l *loader) name(pb *eventpb.SnapshotName) error {
	n := Name{Endpoint: EndpointRef{pb.GetRef().GetNamespace(), pb.GetRef().GetName()}, Name: pb.Name, Chain: pb.Chain, Revision: log.Revision(pb.Revision)}
	if err := checkNames(n.Name, n.Chain); err != nil {
		return err
	}
	if len(pb.Addresses) == 0 {
		return errors.New("the name has no address")
	}
	key := n.Endpoint.key()
	e, ok := lookup(l.s.endpoints, key)
	if !ok {
		return fmt.Errorf("endpoint %s does not exist", n.Endpoint)
	}
	n.Endpoint = e.Ref // shares the strings
	revisions := []uint64{pb.Revision}
	for i, x := range pb.Addresses {
		a, err := parseAddr(x.Address)
		if err != nil {
			return fmt.Errorf("addresses[%d]: %w", i, err)
		}
		if i > 0 && n.Addresses[i-1].Addr.Compare(a) >= 0 {
			return fmt.Errorf("addresses[%d]: the address is out of order", i)
		}
		if x.ExpiresUnixNs <= 0 || x.Revision > pb.Revision || log.Revision(x.Revision) < e.Created {
			return fmt.Errorf("addresses[%d]: bad time of expiry %d or revision %d", i, x.ExpiresUnixNs, x.Revision)
		}
		n.Addresses = append(n.Addresses, NameAddress{a, x.ExpiresUnixNs, log.Revision(x.Revision)})
	}
	l.s.addDNSAddrCount(key, len(n.Addresses))
	if has, _ := tree(l.s.dnsAddrCount).Get(key); has > maxDNSAddrs {
		return fmt.Errorf("more than %d addresses", maxDNSAddrs)
	}
	if err := l.next(sectionNames, nameKey(key, n.Name)); err != nil {
		return err
	}
	l.s.putName(nameKey(key, n.Name), n)
	return l.revisions(revisions...)
}

func (l *loader) part(pb *eventpb.SnapshotPart) error {
	p := part{restore: pb.GetStaged().GetRestore(), set: pb.GetStaged(), node: pb.Node, revision: log.Revision(pb.Revision), timeNS: pb.TimeUnixNs}
	if err := checkRestore(p.restore); err != nil {
		return err
	}
	if previous := l.s.staged.Restore; previous != "" && previous != p.restore {
		return fmt.Errorf("belongs to restore %s, but the previous part to %s", p.restore, previous)
	}
	if p.timeNS < l.s.staged.TimeNS || p.timeNS > l.s.timeNS {
		return fmt.Errorf("staged at time %d; it must be between %d, when the previous part was staged, and %d, the time of the log", p.timeNS, l.s.staged.TimeNS, l.s.timeNS)
	}
	var err error
	if p.policies, err = compileAll(p.set.Policies); err != nil {
		return err
	}
	if err := l.next(sectionParts, fmt.Sprintf("%010d", p.set.Part)); err != nil {
		return err
	}
	if err := l.s.staged.add(&p, maxManyLabels); err != nil {
		return err
	}
	l.s.putPart(p)
	return l.revisions(pb.Revision)
}

func (l *loader) rewind(pb *eventpb.SnapshotRewind) error {
	if err := policy.CheckName(pb.Node); err != nil {
		return fmt.Errorf("node: %w", err)
	}
	if pb.Known == 0 || pb.TimeUnixNs < 0 || pb.TimeUnixNs > l.s.highestNS() {
		return fmt.Errorf("bad known revision %d or time %d", pb.Known, pb.TimeUnixNs)
	}
	if err := l.next(sectionRewinds, fmt.Sprintf("%020d", pb.Revision)); err != nil {
		return err
	}
	if tree(l.s.rewinds).Len() == maxRewinds {
		return fmt.Errorf("more than %d rewinds", maxRewinds)
	}
	r := Rewind{Revision: log.Revision(pb.Revision), Node: pb.Node, Known: log.Revision(pb.Known), TimeNS: pb.TimeUnixNs}
	put(l.s, l.s.rewinds, &l.s.write.rewind, r.Revision, r)
	return l.revisions(pb.Revision)
}

// finish makes the checks that need all records.
func (l *loader) finish() (*State, error) {
	if err := l.setOwners(); err != nil {
		return nil, err
	}
	for i := range all(l.s.tables.identities) {
		if (i.Refs == 0) != (i.ReleasedRevision != 0) {
			return nil, corruptf("identity %d: %d endpoints have it, but its revision of release is %d", i.ID, i.Refs, i.ReleasedRevision)
		}
		if i.Refs == 0 {
			tree(l.s.released).Set(i.releasedKey(), i.ID)
		}
	}
	l.s.resolveAll()
	if got := l.s.sum(); got != l.digest {
		return nil, corruptf("digest: it is %s in the header, but the rows have %s", l.digest, got)
	}
	return l.s, nil
}

// setOwners records the owner of each address. It does so in the order of the addresses, which is several times faster
// than in any other order. It refuses an address that has two owners.
func (l *loader) setOwners() error {
	type claim struct {
		address string
		by      owner
	}
	t := &l.s.tables
	claims := make([]claim, 0, tree(t.nodes).Len()+2*tree(t.endpoints).Len())
	for n := range all(t.nodes) {
		if !n.Left {
			for _, a := range n.Addresses {
				claims = append(claims, claim{addressKey(a), owner(n.Name)})
			}
		}
	}
	tree(t.endpoints).Scan(func(key string, c *cell[string, Endpoint]) bool {
		for _, a := range c.row.claimed() {
			claims = append(claims, claim{addressKey(a), owner(key)})
		}
		return true
	})
	slices.SortFunc(claims, func(a, b claim) int {
		return cmp.Or(strings.Compare(a.address, b.address), strings.Compare(string(a.by), string(b.by)))
	})
	for i, c := range claims {
		if i > 0 && claims[i-1].address == c.address {
			a, _ := netip.AddrFromSlice([]byte(c.address))
			return corruptf("address %s already belongs to %s, but %s has it too", a, c.by, claims[i-1].by)
		}
		tree(t.owners).Load(c.address, c.by)
	}
	return nil
}
