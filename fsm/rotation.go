package fsm

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Rotation is the last rotation of the cluster's CA. The zero value says that there was none.
type Rotation struct {
	Old, New []byte       // certificates, DER
	Began    log.Revision // older credentials are of the old CA
	Retired  log.Revision // 0: nodes still trust the old CA
}

// Rotation returns the last rotation of the cluster's CA.
func (v View) Rotation() Rotation { return v.tables().rotation }

// InProgress reports whether nodes trust both CAs.
func (r Rotation) InProgress() bool { return r.Began > 0 && r.Retired == 0 }

func (r Rotation) revision() log.Revision { return max(r.Began, r.Retired) }

func rotationOf(p *eventpb.CaRotated, began log.Revision) (Rotation, error) {
	r := Rotation{Old: bytes.Clone(p.GetOldCertificate()), New: bytes.Clone(p.GetNewCertificate()), Began: began}
	if min(len(r.Old), len(r.New)) == 0 || max(len(r.Old), len(r.New)) > maxAuthority {
		return r, fmt.Errorf("old_certificate, new_certificate: %d and %d bytes, want 1 to %d", len(r.Old), len(r.New), maxAuthority)
	}
	if bytes.Equal(r.Old, r.New) {
		return r, errors.New("new_certificate: is the old one")
	}
	return r, nil
}

func (s *State) caRotated(c *change, p *eventpb.CaRotated) error {
	r, err := rotationOf(p, c.rev)
	if err != nil {
		return err
	}
	if last := s.rotation; last.Retired > 0 && (bytes.Equal(last.Old, r.Old) || bytes.Equal(last.Old, r.New)) {
		return fmt.Errorf("the CA %s was retired at revision %d; rotate at a voter that has the current one", fingerprint(last.Old), last.Retired)
	}
	if last := s.rotation; last.InProgress() && bytes.Equal(last.Old, r.Old) { // it replaces the new CA
		s.removeCredentials(func(x *Credential) bool { return x.Revision > last.Began })
	}
	s.rotation = r
	return nil
}

func (s *State) removeCredentials(which func(*Credential) bool) {
	for _, x := range slices.Collect(all(s.credentials)) {
		if which(x) {
			s.removeCredential(x.ID)
		}
	}
}

// caRetired also removes the credentials of the old CA.
func (s *State) caRetired(c *change, p *eventpb.CaRetired) error {
	if !s.rotation.InProgress() || s.rotation.Began != log.Revision(p.Rotation) {
		return fmt.Errorf("rotation: none that began at revision %d is under way", p.Rotation)
	}
	s.removeCredentials(func(x *Credential) bool { return x.Revision < s.rotation.Began })
	s.rotation.Retired = c.rev
	return nil
}

// fingerprint returns the first bytes of a certificate's SHA-256.
func fingerprint(der []byte) string {
	sum := sha256.Sum256(der)
	return fmt.Sprintf("%x", sum[:4])
}

func (r Rotation) text() string {
	if r.InProgress() {
		return fmt.Sprintf("rotates from %s to %s; both are trusted", fingerprint(r.Old), fingerprint(r.New))
	}
	return fmt.Sprintf("%s; %s is retired", fingerprint(r.New), fingerprint(r.Old))
}

// canon returns the bytes for digests; nil before the first rotation, as in older logs.
func (r Rotation) canon() []byte {
	if r.Began == 0 {
		return nil
	}
	b := appendString(appendString([]byte("rotation"), string(r.Old)), string(r.New))
	return appendUint(appendUint(b, uint64(r.Began)), uint64(r.Retired))
}

func (r Rotation) pb() *eventpb.SnapshotRotation {
	if r.Began == 0 {
		return nil
	}
	return &eventpb.SnapshotRotation{
		Rotated: &eventpb.CaRotated{OldCertificate: r.Old, NewCertificate: r.New}, Revision: uint64(r.Began), RetiredRevision: uint64(r.Retired),
	}
}

func (l *loader) rotation(pb *eventpb.SnapshotRotation) error {
	if pb == nil {
		return nil
	}
	r, err := rotationOf(pb.Rotated, log.Revision(pb.Revision))
	r.Retired = log.Revision(pb.RetiredRevision)
	if err := errors.Join(err, l.revisions(pb.Revision, uint64(r.revision()))); err != nil {
		return corruptf("rotation of revision %d: %v", pb.Revision, err)
	}
	l.s.rotation = r
	return nil
}
