package fsm

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// A snapshot file:
//
//	magic    8 bytes  snapshotMagic
//	header   frame    eventpb.SnapshotHeader
//	records  frames   eventpb.SnapshotRecord, in the order of tableList, then of keys
//	end      1 byte   0, which is no valid length of a frame
//	count    8 bytes  number of records, little endian
//	sum      32 bytes SHA-256 of everything before it
//
// A frame is the message's length (uvarint, 1 to maxFrame), the CRC32C of its bytes (4
// bytes, little endian) and the bytes. Equal states have equal files. The CRC shows where a
// file is damaged, the sum proves that it is complete, and the header's digest proves that
// its rows are those of the log.
const (
	snapshotMagic  = "VARVESN\x01"
	snapshotFormat = 1
	// maxFrame has room for the largest row, which is a group with the most members.
	maxFrame = 8 * log.MaxEventBytes
)

// WriteSnapshot writes the whole state. ReadSnapshot makes an equal State of it. The State
// may change in the meantime.
func (v View) WriteSnapshot(w io.Writer) error {
	t := v.log()
	sum := sha256.New()
	sw := snapshotWriter{w: bufio.NewWriterSize(io.MultiWriter(w, sum), 1<<16)}

	sw.write([]byte(snapshotMagic))
	digest := t.sum()
	sw.frame(log.MarshalMessage(&eventpb.SnapshotHeader{
		Format:       snapshotFormat,
		Revision:     uint64(t.revision),
		Chain:        t.chain[:],
		TimeUnixNs:   t.timeNS,
		Digest:       digest[:],
		NextIdentity: t.nextIdentity,
		Cluster:      t.cluster,
		Epoch:        t.followerEpoch,
		Corrections:  t.correctedAt.pb(),
		Recovery:     t.recovery.pb(),
		SetBacks:     t.setBacksPB(),
		Rotation:     t.rotation.pb(),
		Forgotten:    t.forgotten.pb(),
		Upgrade:      t.upgrade.pb(),
	}))
	for _, table := range tableList {
		if table.records != nil {
			table.records(t, sw.record)
		}
	}
	sw.write([]byte{0})
	sw.write(binary.LittleEndian.AppendUint64(nil, sw.count))
	if sw.err == nil {
		sw.err = sw.w.Flush()
	}
	if sw.err == nil {
		_, sw.err = w.Write(sum.Sum(nil))
	}
	if sw.err != nil {
		return fmt.Errorf("snapshot of revision %d: %w", t.revision, sw.err)
	}
	return nil
}

// snapshotWriter remembers the first error, and writes nothing after it.
type snapshotWriter struct {
	w     *bufio.Writer
	row   []byte
	count uint64
	buf   []byte
	err   error
}

func (w *snapshotWriter) write(b []byte) {
	if w.err == nil {
		_, w.err = w.w.Write(b)
	}
}

func (w *snapshotWriter) record(r *eventpb.SnapshotRecord) {
	w.count++
	var err error
	w.row, err = log.AppendSnapshotRecord(w.row[:0], r)
	w.frame(w.row, err)
}

func (w *snapshotWriter) frame(b []byte, err error) {
	if w.err != nil {
		return
	}
	if len(b) > maxFrame { // nobody could read the snapshot
		err = fmt.Errorf("a row has %d bytes, but a snapshot has room for only %d", len(b), maxFrame)
	}
	if err != nil {
		w.err = err
		return
	}
	w.buf = binary.AppendUvarint(w.buf[:0], uint64(len(b)))
	w.buf = binary.LittleEndian.AppendUint32(w.buf, log.Checksum(b))
	w.write(w.buf)
	w.write(b)
}

func namespacePB(n *Namespace) *eventpb.SnapshotNamespace {
	return &eventpb.SnapshotNamespace{
		Set:      &eventpb.NamespaceSet{Name: n.Name, Labels: n.Labels},
		Revision: uint64(n.Revision),
	}
}

// Event returns the event that describes the node, with all its ranges and without a key. It shares memory with the row.
func (n *Node) Event() *eventpb.NodeJoined {
	j := &eventpb.NodeJoined{
		Name: n.Name, KubeApiserver: n.KubeAPIServer, PolicyAuditMode: n.AuditMode, EnablePolicy: string(n.Enforcement),
		ServerId: n.ServerID, PeerAddress: n.PeerAddress, Version: n.Version, Zone: n.Zone, Worker: n.Worker, Labels: n.Labels, Native: n.Native, LbMode: n.LBMode,
		Gateways: rawAddrs(n.Gateways), Settings: n.Settings,
	}
	for _, a := range n.Addresses {
		j.Addresses = append(j.Addresses, a.AsSlice())
	}
	for _, p := range n.EndpointCIDRs {
		j.EndpointCidrs = append(j.EndpointCidrs, p.String())
	}
	for _, a := range n.TunnelAddresses {
		j.TunnelAddresses = append(j.TunnelAddresses, a.AsSlice())
	}
	for _, a := range n.LocalAddresses {
		j.LocalAddresses = append(j.LocalAddresses, a.AsSlice())
	}
	return j
}

func nodePB(n *Node) *eventpb.SnapshotNode {
	var keys []*eventpb.SnapshotNodeKey
	for _, k := range n.Keys {
		keys = append(keys, &eventpb.SnapshotNodeKey{Key: k.Key[:], Revision: uint64(k.Revision)})
	}
	return &eventpb.SnapshotNode{
		Keys:           keys,
		Joined:         n.Event(),
		Revision:       uint64(n.Revision),
		JournalSeq:     n.JournalSeq,
		NextEndpointId: n.NextEndpointID,
		Left:           n.Left,
		DnsSeq:         n.DNSSeq,
		AddedRanges:    uint32(n.AddedRanges),
		Encryption:     n.Encryption.PB(),

		OrchestratorLabels: n.OrchestratorLabels,
	}
}

func namePB(n *Name) *eventpb.SnapshotName {
	pb := &eventpb.SnapshotName{
		Ref:      &eventpb.EndpointRef{Namespace: n.Endpoint.Namespace, Name: n.Endpoint.Name},
		Name:     n.Name,
		Chain:    n.Chain,
		Revision: uint64(n.Revision),
	}
	for _, a := range n.Addresses {
		pb.Addresses = append(pb.Addresses, &eventpb.SnapshotNameAddress{
			Address: a.Addr.AsSlice(), ExpiresUnixNs: a.ExpiresNS, Revision: uint64(a.Revision),
		})
	}
	return pb
}

func identityPB(i *Identity) *eventpb.SnapshotIdentity {
	return &eventpb.SnapshotIdentity{
		Id:                 i.ID,
		Labels:             i.Labels.Strings(),
		Revision:           uint64(i.Revision),
		ReleasedRevision:   uint64(i.ReleasedRevision),
		ReleasedTimeUnixNs: i.ReleasedTimeNS,
	}
}

// Event returns the event that would create the endpoint as it is now.
func (e *Endpoint) Event() *eventpb.EndpointCreated { return endpointPB(e).Created }

func endpointRecord(_ *tables, e *Endpoint) *eventpb.SnapshotRecord {
	if e.Cluster() != "" {
		return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_RemoteEndpoint{RemoteEndpoint: remoteEndpointPB(e)}}
	}
	return &eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Endpoint{Endpoint: endpointPB(e)}}
}

func endpointPB(e *Endpoint) *eventpb.SnapshotEndpoint {
	c := &eventpb.EndpointCreated{
		Ref:                &eventpb.EndpointRef{Namespace: e.Ref.Namespace, Name: e.Ref.Name},
		Incarnation:        e.Incarnation,
		Node:               e.Node,
		Labels:             e.Labels,
		ServiceAccount:     e.ServiceAccount,
		Mac:                e.MAC[:],
		HostInterface:      e.HostInterface,
		ContainerInterface: e.ContainerInterface,
		Netns:              e.Netns,
		NetnsId:            e.NetnsID,
		Mtu:                uint32(e.MTU),
		BigTcp:             e.BigTCP,
		SockOps:            e.SockOps,
		PolicyAuditMode:    e.AuditMode,
		ContainerId:        e.ContainerID,
		CniNetwork:         e.CNINetwork,
		WorkloadUid:        e.WorkloadUID,
		Adopted:            e.Adopted,
		Routed:             e.Routed,
		IngressBandwidth:   e.IngressBandwidth,
		EgressBandwidth:    e.EgressBandwidth,
		NamedPorts:         portsPB(e.NamedPorts),
	}
	for _, a := range e.addresses() {
		c.Addresses = append(c.Addresses, a.AsSlice())
	}
	for _, p := range e.HostPorts {
		c.HostPorts = append(c.HostPorts, p.Event())
	}
	return &eventpb.SnapshotEndpoint{
		Created:          c,
		CreatedRevision:  uint64(e.Created),
		Revision:         uint64(e.Revision),
		Id:               e.ID,
		Identity:         e.Identity,
		IdentityRevision: uint64(e.IdentityRevision),
		NoInterface:      e.NoInterface,
	}
}

func policyPB(p *Policy) *eventpb.SnapshotPolicy {
	return &eventpb.SnapshotPolicy{Set: p.Set, CreatedRevision: uint64(p.Created), Revision: uint64(p.Revision)}
}

func partPB(p *part) *eventpb.SnapshotPart {
	return &eventpb.SnapshotPart{Staged: p.set, Revision: uint64(p.revision), TimeUnixNs: p.timeNS, Node: p.node}
}

func rewindPB(r *Rewind) *eventpb.SnapshotRewind {
	return &eventpb.SnapshotRewind{Revision: uint64(r.Revision), Node: r.Node, Known: uint64(r.Known), TimeUnixNs: r.TimeNS}
}

func settingsRecords(t *tables, write func(*eventpb.SnapshotRecord)) {
	if t.settings != nil {
		write(&eventpb.SnapshotRecord{Record: &eventpb.SnapshotRecord_Settings{Settings: settingsPB(t.settings)}})
	}
}

func requestRecords(t *tables, write func(*eventpb.SnapshotRecord)) {
	one := new(eventpb.SnapshotRecord_Request)
	record := &eventpb.SnapshotRecord{Record: one}
	for r := range t.requests.all() {
		one.Request = requestPB(r)
		write(record)
	}
}

func requestPB(r *request) *eventpb.SnapshotRequest {
	return &eventpb.SnapshotRequest{
		Id:          r.id.String(),
		Revision:    uint64(r.revision),
		Outcome:     uint32(r.outcome),
		Reason:      r.reason,
		Fingerprint: r.fingerprint[:],
	}
}
