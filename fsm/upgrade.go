package fsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Upgrade is the last upgrade that was finished, or the creation of the cluster (ADR 123). It is zero if release
// 560ccace or an older one has created the cluster, until its first upgrade is finished.
type Upgrade struct {
	Version    string
	Vocabulary []string // as in [eventpb.UpgradeFinished]; do not change it
	Revision   log.Revision
}

// FinishedUpgrade returns the last upgrade that was finished.
func (v View) FinishedUpgrade() Upgrade { return v.tables().upgrade }

// errTooOld stops a node at an upgrade that it lacks. The node could read the event, but not what is stored after it.
var errTooOld = fmt.Errorf("%w", log.ErrUpgradeNeeded)

func newUpgrade(version string, vocabulary []string, revision log.Revision) (Upgrade, error) {
	for _, field := range vocabulary {
		if !knowsField(field) {
			return Upgrade{}, fmt.Errorf("the cluster has finished the upgrade to %.80q, and this version does not know %.80q: %w",
				version, field, errTooOld)
		}
	}
	return Upgrade{Version: version, Vocabulary: vocabulary, Revision: revision}, nil
}

// knowsField reports whether this version reads a field such as "NodeJoined.zone".
func knowsField(name string) bool {
	messageName, fieldName, _ := strings.Cut(name, ".")
	message := eventpb.File_log_eventpb_event_proto.Messages().ByName(protoreflect.Name(messageName))
	if message == nil {
		return false
	}
	field := message.Fields().ByName(protoreflect.Name(fieldName))
	return field != nil && slices.Contains(log.CurrentVocabulary()[messageName], field.Number())
}

// upgradeFinished compares the versions in the order of the log, because a node may go back at the same moment.
func (s *State) upgradeFinished(c *change, p *eventpb.UpgradeFinished) error {
	if len(p.Vocabulary) == 0 {
		return errors.New("vocabulary: is empty; use `varve cluster upgrade finish`")
	}
	for n := range all(s.nodes) {
		isMember := !n.Left && n.Cluster() == "" && n.ServerID != ""
		if isMember && n.Version != p.Version {
			return fmt.Errorf("version: %.80q, but node %s has %q; upgrade that node first, or remove it if it is gone",
				p.Version, n.Name, n.Version)
		}
	}
	finished, err := newUpgrade(p.Version, p.Vocabulary, c.rev)
	if err != nil {
		return err
	}
	s.upgrade = finished
	return nil
}

// canon returns the bytes for digests; nil for the zero value, as in older logs.
func (u Upgrade) canon() []byte {
	if u.Revision == 0 {
		return nil
	}
	b := appendUint([]byte("upgrade"), uint64(u.Revision))
	b = appendString(b, u.Version)
	for _, field := range u.Vocabulary {
		b = appendString(b, field)
	}
	return b
}

func (u Upgrade) pb() *eventpb.SnapshotUpgrade {
	if u.Revision == 0 {
		return nil
	}
	return &eventpb.SnapshotUpgrade{
		Finished: &eventpb.UpgradeFinished{Version: u.Version, Vocabulary: u.Vocabulary},
		Revision: uint64(u.Revision),
	}
}

func (l *loader) upgrade(pb *eventpb.SnapshotUpgrade) (err error) {
	if pb == nil {
		return nil
	}
	if len(pb.GetFinished().GetVocabulary()) == 0 || l.revisions(pb.Revision) != nil {
		return corruptf("upgrade of revision %d: it has no vocabulary, or the log has no such revision", pb.Revision)
	}
	l.s.upgrade, err = newUpgrade(pb.Finished.Version, pb.Finished.Vocabulary, log.Revision(pb.Revision))
	return err
}
