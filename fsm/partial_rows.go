package fsm

import (
	"cmp"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// otherRows adds the rows of a snapshot that a [Partial] does not keep to the digest. It reuses its messages and rows,
// which alias the snapshot's bytes.
type otherRows struct {
	namespaces []string

	requestPB  eventpb.SnapshotRequest
	identityPB eventpb.SnapshotIdentity
	endpointPB eventpb.SnapshotEndpoint
	createdPB  eventpb.EndpointCreated
	refPB      eventpb.EndpointRef

	request  request
	identity Identity
	endpoint Endpoint
	name     Name
}

// Numbers of fields in SnapshotRecord.
const (
	recordIdentity = 3
	recordEndpoint = 4
	recordPolicy   = 5
	recordRequest  = 6
	recordName     = 7
	recordWorkload = 17
)

// skip reports whether it has added a record to the digest. If not, the loader must check and keep it.
func (o *otherRows) skip(s *State, record []byte) bool {
	num, typ, tag := protowire.ConsumeTag(record)
	if tag < 0 || typ != protowire.BytesType {
		return false
	}
	b, n := protowire.ConsumeBytes(record[tag:])
	if tag+n != len(record) {
		return false
	}
	switch num {
	case recordRequest:
		return o.skipRequest(s, b)
	case recordIdentity:
		return o.skipIdentity(s, b)
	case recordEndpoint:
		return o.skipEndpoint(s, b)
	case recordName:
		return o.skipName(s, b)
	case recordPolicy:
		pb := new(eventpb.SnapshotPolicy)
		return pb.UnmarshalVTUnsafe(b) == nil && o.foreign(pb.GetSet().GetRef().GetNamespace()) &&
			addToDigest(s, &s.write.policy, &Policy{
				Policy:   &policy.Policy{Set: pb.Set},
				Created:  log.Revision(pb.CreatedRevision),
				Revision: log.Revision(pb.Revision),
			})
	case recordWorkload:
		pb := new(eventpb.SnapshotWorkload)
		if pb.UnmarshalVTUnsafe(b) != nil {
			return false
		}
		w, err := workloadOf(pb.Set, maxManyLabels)
		w.Revision = log.Revision(pb.Revision)
		return err == nil && o.foreign(w.Ref.Namespace) && addToDigest(s, &s.write.workload, &w)
	}
	return false
}

func (o *otherRows) foreign(namespace string) bool {
	return namespace != "" && !slices.Contains(o.namespaces, namespace)
}

// addToDigest adds a row to the digest, but to no table. It returns true.
func addToDigest[K cmp.Ordered, T any](s *State, w *tableWriter[K, T], row *T) bool {
	s.scratch = w.canon(s.scratch[:0], row)
	s.rows.Add(log.RowHash(w.name, nil, s.scratch))
	return true
}

func (o *otherRows) skipRequest(s *State, b []byte) bool {
	pb, r := &o.requestPB, &o.request
	pb.Id, pb.Revision, pb.Outcome, pb.Fingerprint = "", 0, 0, nil
	if pb.UnmarshalVTUnsafe(b) != nil || len(pb.Id) > maxRequestID || len(pb.Fingerprint) != len(r.fingerprint) {
		return false
	}
	r.id.size, r.revision, r.outcome = uint8(copy(r.id.bytes[:], pb.Id)), log.Revision(pb.Revision), log.Outcome(pb.Outcome)
	r.fingerprint = log.Hash(pb.Fingerprint)
	s.scratch = canonRequest(s.scratch[:0], r)
	s.rows.Add(log.RowHash("request", nil, s.scratch))
	return true
}

func (o *otherRows) skipIdentity(s *State, b []byte) bool {
	pb := &o.identityPB
	*pb = eventpb.SnapshotIdentity{Labels: pb.Labels[:0]}
	if pb.UnmarshalVTUnsafe(b) != nil || pb.Id > maxIdentity {
		return false
	}
	o.identity = Identity{
		ID: pb.Id, Labels: o.identity.Labels[:0],
		Revision: log.Revision(pb.Revision), ReleasedRevision: log.Revision(pb.ReleasedRevision), ReleasedTimeNS: pb.ReleasedTimeUnixNs,
	}
	for _, text := range pb.Labels {
		label, err := policy.ParseLabel(text)
		if err != nil {
			return false
		}
		o.identity.Labels = append(o.identity.Labels, label)
	}
	namespace, _ := o.identity.Labels.Get(policy.SourceK8s, policy.KeyNamespace)
	return o.foreign(namespace) && addToDigest(s, &s.write.identity, &o.identity)
}

func (o *otherRows) skipEndpoint(s *State, b []byte) bool {
	pb, created := &o.endpointPB, &o.createdPB
	clear(created.Labels)
	o.refPB = eventpb.EndpointRef{}
	*created = eventpb.EndpointCreated{Ref: &o.refPB, Labels: created.Labels, Addresses: created.Addresses[:0]}
	*pb = eventpb.SnapshotEndpoint{Created: created}
	if pb.UnmarshalVTUnsafe(b) != nil || !o.foreign(o.refPB.Namespace) {
		return false
	}
	var err error
	o.endpoint, err = endpointOf(pb)
	return err == nil && addToDigest(s, &s.write.endpoint, &o.endpoint)
}

func (o *otherRows) skipName(s *State, b []byte) bool {
	pb := new(eventpb.SnapshotName)
	if pb.UnmarshalVTUnsafe(b) != nil || !o.foreign(pb.GetRef().GetNamespace()) {
		return false
	}
	o.name = Name{
		Endpoint:  EndpointRef{pb.Ref.Namespace, pb.Ref.Name},
		Name:      pb.Name,
		Addresses: o.name.Addresses[:0],
		Chain:     pb.Chain,
		Revision:  log.Revision(pb.Revision),
	}
	for _, x := range pb.Addresses {
		a, _ := netip.AddrFromSlice(x.Address)
		o.name.Addresses = append(o.name.Addresses, NameAddress{a, x.ExpiresUnixNs, log.Revision(x.Revision)})
	}
	return addToDigest(s, &s.write.name, &o.name)
}
