package fsm

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// maxReason limits the length of a rejection's reason, in bytes: it may quote the event.
const maxReason = 1024

// State is the result of all events of a log. Only one goroutine at a time may call its
// methods. Readers use Views.
type State struct {
	tables
	needs

	// These follow from the tables.
	requestIndex   requestIndex
	requestsHashed uint64        // requests before this position are in tables.rows
	staged         staging       // of all parts
	ranges         *rangeIndex   // nil until needed
	serviceUsage   *serviceIndex // nil until needed
	// endpointsOn counts the endpoints of each node. It is nil until one has left.
	endpointsOn map[string]int

	// resolveLater is set while many objects change in one event. Policies are resolved once, at its end.
	resolveLater bool

	write   writers
	epoch   *epoch // the one since the last View
	scratch []byte
	decoded *Decoded // used by Apply and Fold
}

// String is "namespace/name".
func (r EndpointRef) String() string { return r.Namespace + "/" + r.Name }

// New returns the state of an empty log. It rejects events whose origin is another cluster.
func New(cluster string) *State {
	return &State{
		tables:  newTables(cluster),
		needs:   needs{known: map[string]map[string]*identityNeed{}},
		write:   newWriters(),
		epoch:   new(epoch),
		decoded: new(Decoded),
	}
}

// View returns the present state. It hashes the rows that have changed since the last View,
// and its cost grows with their number. Only the writer may call it, but any goroutine may
// use the result.
func (s *State) View() View {
	s.hashPending()
	s.viewTaken()
	s.epoch = new(epoch)
	return View{s.freeze()}
}

// Peek returns the present state without the cost of [State.View]. The result and its rows are valid only until the
// next event, and only for the writer. Its digests mean nothing.
func (s *State) Peek() View { return View{&s.tables} }

// change is an event on its way through Apply.
type change struct {
	event *eventpb.Event
	kind  log.Kind
	rev   log.Revision // the revision that the event gets
	now   int64        // its effective time, nanoseconds since the Unix epoch
	// authorized says that the event really comes from its node, so its sequence number
	// counts.
	authorized bool
	// tookEndpointID says that the event has used the NextEndpointID of its node.
	tookEndpointID bool
	// folded says that the state is an Excerpt, and that the log has applied the event.
	folded bool
	// overlappingPools is set by the first check of a restore that needs it.
	overlappingPools map[string]bool
	// restoring says that several objects change in one step. Pools give out no addresses until all have changed;
	// reallocate says that they must do so then.
	restoring, reallocate bool
	// applying says that these objects come from manifests. Their services may still need addresses and ports.
	applying bool
	// decoded has the results of decoding the event.
	decoded *Decoded
}

// Apply changes the state by one event, given as its bytes in the log. The result depends
// only on the state and these bytes. The outcomes are:
//
//   - OutcomeApplied: the event took a revision and changed the state.
//   - OutcomeRejected: the event took a revision, but changed nothing. Record and Result
//     have the reason. The state only remembers the request id and the node's journal
//     sequence number, so that a retry is not recorded again.
//   - OutcomeConflict: the event took no revision. The stream is not at the expected
//     revision, or another request has used the request id; then Result.Reason says so.
//     Result.Revision is the stream's revision.
//   - OutcomeRepeat: the event took no revision, because the same request came before.
//     Result.Revision is that of the first time, and Result.Reason is empty if it was
//     applied then. Or the node's journal sequence number came before. Then
//     Result.Revision is 0, since the state remembers only the highest number.
//   - OutcomeExpired: the event took no revision. Its session has ended, or remembers only
//     later numbers.
//
// In the last three cases the Record is zero. Apply checks session and request id before
// anything else, and the journal sequence number before the expected revision. So the retry
// of a successful request is a repeat, not a conflict.
//
// An error means that the node must stop. It is ErrUpgradeNeeded, or ErrCorrupt if the bytes are not an event, which
// log.Marshal never writes. The state is then unchanged. The Record's Event aliases event.
func (s *State) Apply(event []byte) (log.Record, log.Result, error) {
	s.decoded.Decode(event)
	return s.ApplyDecoded(s.decoded)
}

// ApplyDecoded is Apply for an event that was decoded before. Call it only once for each
// event; then d can be used for the next one.
func (s *State) ApplyDecoded(d *Decoded) (log.Record, log.Result, error) {
	if err := d.err; err != nil {
		if corrupt, ok := errors.AsType[*log.CorruptError](err); ok {
			corrupt.Revision = s.revision + 1
			return log.Record{}, log.Result{}, err
		}
		return log.Record{}, log.Result{}, fmt.Errorf("revision %d: %w", s.revision+1, err)
	}
	e := d.event
	c := change{event: e, rev: s.revision + 1, now: max(s.timeNS, e.TimeUnixNs), decoded: d}
	s.begin(c.rev)

	if r, seen := s.seenBefore(d); seen {
		return log.Record{}, r, nil
	}
	rejection := s.admit(&c)
	if rejection == nil {
		if r, ok := s.checkOrder(&c); !ok {
			return log.Record{}, r, nil
		}
		if rejection = s.checkForgotten(e); rejection == nil {
			rejection = s.apply(&c)
		}
		if errors.Is(rejection, errTooOld) {
			return log.Record{}, log.Result{}, fmt.Errorf("revision %d: %w", c.rev, rejection)
		}
	}

	record := log.Record{
		Revision: c.rev,
		TimeNS:   c.now,
		Outcome:  log.OutcomeApplied,
		Event:    d.bytes,
		Chain:    log.Next(s.chain, d.leaf),
	}
	if rejection != nil {
		record.Outcome, record.Reason = log.OutcomeRejected, truncateReason(rejection.Error())
	}
	s.revision, s.timeNS, s.chain = record.Revision, record.TimeNS, record.Chain
	s.countNodeFact(&c)
	if e.Session != 0 && e.SessionSeq != 0 { // without a number, the event was rejected
		s.recordAnswer(&c, record.Outcome)
	}
	if hasRequestID(e) {
		s.rememberRequest(&request{d.request, c.rev, record.Outcome, record.Reason, d.fingerprint})
	}
	if rejection == nil {
		s.followerEpoch = max(s.followerEpoch, e.Epoch)
		s.freeExpiredIdentities(c.rev, c.now)
		s.collectStaged(c.now)
		s.endMembership(e.Stream)
	}
	return record, log.Result{Outcome: record.Outcome, Revision: c.rev, Head: c.rev, Reason: record.Reason, Rejection: codeOf(rejection)}, nil
}

// seenBefore returns the answer to an event that came before, or that is too old to tell.
func (s *State) seenBefore(d *Decoded) (log.Result, bool) {
	if d.event.Session != 0 {
		if r, ok := s.sessionResult(d.event); ok {
			return r, true
		}
	}
	if hasRequestID(d.event) {
		if first, ok := s.requestOf(&d.request); ok {
			return s.resultForKnownID(d.event, first, d.fingerprint), true
		}
	}
	return log.Result{}, false
}

// resultForKnownID returns the answer to an event whose request id is remembered.
func (s *State) resultForKnownID(e *eventpb.Event, first *request, fingerprint log.Hash) log.Result {
	if fingerprint == first.fingerprint {
		return log.Result{Outcome: log.OutcomeRepeat, Revision: first.revision, Head: s.revision, Reason: first.reason}
	}
	return log.Result{
		Outcome:  log.OutcomeConflict,
		Revision: s.streamRevision(e.Stream),
		Head:     s.revision,
		Reason:   fmt.Sprintf("request_id %q: another request has used it at revision %d; give each request its own id", e.RequestId, first.revision),
	}
}

// admit checks everything except the payload. An error rejects the event.
func (s *State) admit(c *change) error {
	d := c.decoded
	if c.kind = d.kind; d.roleErr != nil {
		return d.roleErr
	}
	if origin := c.event.GetOrigin().GetCluster(); origin != s.cluster {
		return fmt.Errorf("%w: origin.cluster: %.80q, but this log belongs to cluster %q", log.ErrForbidden, origin, s.cluster)
	}
	if d.kind.IsNodeFact() {
		if n, ok := s.node(c.event.Origin.Node); ok && !n.Left && n.isOtherServer(serverOf(c.event)) {
			return fmt.Errorf("%w: node %s: name taken: it belongs to server %s; choose another name, or remove that node first", log.ErrForbidden, n.Name, n.ServerID)
		}
	}
	c.authorized = true
	if e := c.event.Epoch; e != 0 && e < s.followerEpoch {
		return fmt.Errorf("%w: epoch: %d has ended, the current one is %d", log.ErrForbidden, e, s.followerEpoch)
	}
	return d.streamErr
}

// checkOrder checks the event's sequence number and expected revision. If it returns false,
// the event takes no revision and the Result is its answer.
func (s *State) checkOrder(c *change) (log.Result, bool) {
	e := c.event
	if e.JournalSeq != 0 {
		n, ok := s.node(e.Origin.Node)
		if ok && !n.isOtherServer(serverOf(e)) && e.JournalSeq <= *n.seqOf(c.kind) {
			return log.Result{
				Outcome: log.OutcomeRepeat,
				Head:    s.revision,
				Reason:  fmt.Sprintf("journal_seq %d of node %s: the log has this fact already, up to %d", e.JournalSeq, n.Name, *n.seqOf(c.kind)),
			}, false
		}
	}
	if e.ExpectedRevision != nil && s.checkForgotten(e) == nil {
		if at := s.streamRevision(e.Stream); at != log.Revision(*e.ExpectedRevision) {
			return log.Result{
				Outcome:  log.OutcomeConflict,
				Revision: at,
				Head:     s.revision,
				Reason:   fmt.Sprintf("stream %s: it is at revision %d, but revision %d was expected", e.Stream, at, *e.ExpectedRevision),
			}, false
		}
	}
	return log.Result{}, true
}

// apply checks the payload and changes the state. With an error, which rejects the event,
// nothing has changed.
func (s *State) apply(c *change) error {
	switch p := c.event.Payload.(type) {
	case *eventpb.Event_PolicySet:
		return s.policySet(c, p.PolicySet)
	case *eventpb.Event_PolicyDeleted:
		return s.policyDeleted(c, p.PolicyDeleted)
	case *eventpb.Event_AssertionSet:
		return s.assertionSet(c, p.AssertionSet)
	case *eventpb.Event_AssertionDeleted:
		return s.assertionDeleted(EndpointRef{p.AssertionDeleted.GetRef().GetNamespace(), p.AssertionDeleted.GetRef().GetName()})
	case *eventpb.Event_NamespaceSet:
		return s.namespaceSet(c, p.NamespaceSet)
	case *eventpb.Event_NamespaceDeleted:
		return s.namespaceDeleted(p.NamespaceDeleted)
	case *eventpb.Event_EndpointCreated:
		return s.endpointCreated(c)
	case *eventpb.Event_EndpointUpdated:
		return s.endpointUpdated(c, p.EndpointUpdated)
	case *eventpb.Event_EndpointDeleted:
		return s.endpointDeleted(c, p.EndpointDeleted)
	case *eventpb.Event_WorkloadSet:
		return s.workloadSet(c, p.WorkloadSet)
	case *eventpb.Event_WorkloadDeleted:
		return s.workloadDeleted(p.WorkloadDeleted)
	case *eventpb.Event_NodeJoined:
		return s.nodeJoined(c, p.NodeJoined)
	case *eventpb.Event_NodeUpdated:
		return s.nodeUpdated(c, p.NodeUpdated)
	case *eventpb.Event_NodeLeft:
		return s.nodeLeft(c, p.NodeLeft)
	case *eventpb.Event_NodeLabelled:
		return s.nodeLabelled(p.NodeLabelled)
	case *eventpb.Event_ServiceSet:
		return s.serviceSet(c, p.ServiceSet)
	case *eventpb.Event_ServiceDeleted:
		return s.serviceDeleted(c, p.ServiceDeleted)
	case *eventpb.Event_BackendsChanged:
		return s.backendsChanged(c, p.BackendsChanged)
	case *eventpb.Event_BackendsDeleted:
		return s.backendsDeleted(p.BackendsDeleted)
	case *eventpb.Event_BackendsChecked:
		return s.backendsChecked(c, p.BackendsChecked)
	case *eventpb.Event_DnsObserved:
		return s.dnsObserved(c, p.DnsObserved)
	case *eventpb.Event_DnsCollected:
		return s.dnsCollected(c, p.DnsCollected)
	case *eventpb.Event_DnsChanged:
		return s.dnsChanged(c, p.DnsChanged)
	case *eventpb.Event_ClusterConnected:
		return s.clusterConnected(c, p.ClusterConnected)
	case *eventpb.Event_ClusterDisconnected:
		return s.clusterDisconnected(c, p.ClusterDisconnected)
	case *eventpb.Event_ClusterChanged:
		return s.clusterChanged(c, p.ClusterChanged)
	case *eventpb.Event_ClusterChecked:
		return s.clusterChecked(c, p.ClusterChecked)
	case *eventpb.Event_GroupChanged:
		return s.groupChanged(c, p.GroupChanged)
	case *eventpb.Event_GroupForgotten:
		return s.groupForgotten(p.GroupForgotten)
	case *eventpb.Event_EdgeSet:
		return s.edgeSet(c, p.EdgeSet)
	case *eventpb.Event_EdgeDeleted:
		return s.edgeDeleted(c, p.EdgeDeleted)
	case *eventpb.Event_NodeAssessed:
		return s.nodeAssessed(c, p.NodeAssessed)
	case *eventpb.Event_AddressesMoved:
		return s.addressesMoved(c, p.AddressesMoved)
	case *eventpb.Event_ServiceExported:
		return s.serviceExported(c, p.ServiceExported)
	case *eventpb.Event_ServiceUnexported:
		return s.serviceUnexported(p.ServiceUnexported)
	case *eventpb.Event_NodeEncrypted:
		return s.nodeEncrypted(c, p.NodeEncrypted)
	case *eventpb.Event_KeysRotated:
		return s.keysRotated(c, p.KeysRotated)
	case *eventpb.Event_SnapshotStaged:
		return s.snapshotStaged(c, p.SnapshotStaged)
	case *eventpb.Event_SnapshotRestored:
		return s.snapshotRestored(c, p.SnapshotRestored)
	case *eventpb.Event_ObjectsRestored:
		return s.objectsRestored(c, p.ObjectsRestored)
	case *eventpb.Event_SnapshotAbandoned:
		return s.snapshotAbandoned(c, p.SnapshotAbandoned)
	case *eventpb.Event_SessionOpened:
		return s.sessionOpened(c)
	case *eventpb.Event_Note:
		s.noteWritten(c, p.Note)
		return nil
	case *eventpb.Event_BackupRestored:
		return s.backupRestored(c, p.BackupRestored)
	case *eventpb.Event_ClusterConfigured:
		return s.clusterConfigured(c, p.ClusterConfigured)
	case *eventpb.Event_ClusterRecovered:
		return s.clusterRecovered(c, p.ClusterRecovered)
	case *eventpb.Event_CorrectionsEnabled:
		return s.correctionsEnabled(c, p.CorrectionsEnabled)
	case *eventpb.Event_NodeRangeAdded:
		return s.nodeRangeAdded(c, p.NodeRangeAdded)
	case *eventpb.Event_CredentialIssued:
		return s.credentialIssued(c, p.CredentialIssued)
	case *eventpb.Event_CredentialRevoked:
		return s.credentialRevoked(c, p.CredentialRevoked)
	case *eventpb.Event_TimeSetBack:
		return s.timeSetBack(c, p.TimeSetBack)
	case *eventpb.Event_CaRotated:
		return s.caRotated(c, p.CaRotated)
	case *eventpb.Event_PolicyConfigured:
		return s.policyConfigured(c, p.PolicyConfigured)
	case *eventpb.Event_UpgradeFinished:
		return s.upgradeFinished(c, p.UpgradeFinished)
	case *eventpb.Event_CaRetired:
		return s.caRetired(c, p.CaRetired)
	default:
		return fmt.Errorf("%w: payload: none is set", log.ErrInvalid)
	}
}

// countNodeFact updates the counters of the node that reported the fact. It adds no change to the
// journal. Otherwise, everybody who follows nodes would read all of them for each new container.
func (s *State) countNodeFact(c *change) {
	seq := c.event.JournalSeq
	if !c.authorized || !c.kind.IsNodeFact() || seq == 0 && !c.tookEndpointID {
		return
	}
	cell, ok := findCell(&s.write.node, s.nodes, c.event.Origin.Node)
	if !ok {
		return
	}
	n := edit(s, s.nodes, &s.write.node, cell)
	at := n.seqOf(c.kind)
	*at = max(*at, seq)
	if c.tookEndpointID {
		n.NextEndpointID++
	}
}

// seqOf returns the node's counter for facts of a kind.
func (n *Node) seqOf(k log.Kind) *uint64 {
	if k.IsDNSFact() {
		return &n.DNSSeq
	}
	return &n.JournalSeq
}

// truncateReason shortens a reason to maxReason bytes, without cutting a character.
func truncateReason(s string) string {
	if len(s) <= maxReason {
		return s
	}
	end := maxReason - len("...")
	for !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "..."
}
