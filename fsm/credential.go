package fsm

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Credential says what its holder may do. The holder authenticates with a secret, whose hash is SecretHash, or with a
// certificate that has the ID.
type Credential struct {
	ID         string
	Kind       eventpb.CredentialKind
	Role       eventpb.Role
	Name       string   // of the holder, for people
	SecretHash log.Hash // zero for a certificate
	ExpiresNS  int64    // nanoseconds since the Unix epoch; 0: never
	Worker     bool     // a node that joins with it never votes
	Revision   log.Revision
	// Scope says what a delegate may append, or what a reader sees; else it is nil. Do not change it.
	Scope *eventpb.Scope
}

// Credential finds a credential that is valid: not revoked, and not expired by the time of
// the log's last event. That time stands still while nothing is appended, so also compare
// ExpiresNS with a clock.
func (v View) Credential(id string) (*Credential, bool) {
	c, ok := lookup(v.tables().credentials, id)
	if !ok || c.expired(v.TimeNS()) {
		return nil, false
	}
	return c, true
}

// Credentials yields every valid credential, sorted by id.
func (v View) Credentials() iter.Seq[*Credential] {
	return func(yield func(*Credential) bool) {
		for c := range all(v.tables().credentials) {
			if !c.expired(v.TimeNS()) && !yield(c) {
				return
			}
		}
	}
}

func (c *Credential) expired(now int64) bool { return c.ExpiresNS != 0 && c.ExpiresNS <= now }

// credentialIssued adds a credential. It also removes those that have expired.
func (s *State) credentialIssued(c *change, p *eventpb.CredentialIssued) error {
	x, err := credentialOf(p)
	if err == nil && x.expired(c.now) {
		err = fmt.Errorf("expires_unix_ns: %d is in the past, the log's time is %d", x.ExpiresNS, c.now)
	}
	if err != nil {
		return fmt.Errorf("credential %s: %w", p.Id, err)
	}
	var expired []string
	for old := range all(s.credentials) {
		if old.expired(c.now) {
			expired = append(expired, old.ID)
		}
	}
	for _, id := range expired {
		s.removeCredential(id)
	}
	x.Revision = c.rev
	s.putCredential(x)
	return nil
}

func (s *State) credentialRevoked(c *change, p *eventpb.CredentialRevoked) error {
	if x, ok := lookup(s.credentials, p.Id); !ok || x.expired(c.now) {
		return fmt.Errorf("credential %s: does not exist, or has expired", p.Id)
	}
	s.removeCredential(p.Id)
	return nil
}

func (s *State) putCredential(x Credential) {
	put(s, s.credentials, &s.write.credential, x.ID, x)
}

func (s *State) removeCredential(id string) {
	remove(s, s.credentials, &s.write.credential, id)
}

// credentialOf checks the fields that log.CheckStream does not check.
func credentialOf(p *eventpb.CredentialIssued) (Credential, error) {
	x := Credential{ID: p.GetId(), Kind: p.GetKind(), Role: p.GetRole(), Name: p.GetName(), ExpiresNS: p.GetExpiresUnixNs(), Worker: p.GetWorker()}
	switch x.Role {
	case eventpb.Role_ROLE_ADMIN, eventpb.Role_ROLE_NODE, eventpb.Role_ROLE_READER, eventpb.Role_ROLE_RESTORER, eventpb.Role_ROLE_FOLLOWER, eventpb.Role_ROLE_DELEGATE:
	default:
		return x, fmt.Errorf("role: %v is not allowed", x.Role)
	}
	if err := CheckScope(x.Role, p.GetScope()); err != nil {
		return x, err
	}
	x.Scope = proto.CloneOf(p.GetScope())
	if p.GetCluster() != (x.Role == eventpb.Role_ROLE_FOLLOWER) || p.GetCluster() && x.Kind != eventpb.CredentialKind_TOKEN {
		return x, errors.New("cluster: must be set for tokens with ROLE_FOLLOWER, and only for these")
	}
	size := 0
	switch x.Kind {
	case eventpb.CredentialKind_CERTIFICATE:
	case eventpb.CredentialKind_TOKEN:
		size = len(x.SecretHash)
	default:
		return x, fmt.Errorf("kind: %v is unknown", x.Kind)
	}
	if copy(x.SecretHash[:], p.GetSecretHash()); len(p.GetSecretHash()) != size {
		return x, fmt.Errorf("secret_hash: %d bytes, want %d", len(p.GetSecretHash()), size)
	}
	if x.ExpiresNS < 0 {
		return x, fmt.Errorf("expires_unix_ns: %d: must not be negative", x.ExpiresNS)
	}
	if x.Worker && x.Role != eventpb.Role_ROLE_NODE {
		return x, errors.New("worker: only nodes are workers; leave it out, or set role to ROLE_NODE")
	}
	if err := checkText(x.Name, maxNodeText, true); err != nil {
		return x, fmt.Errorf("name: %w", err)
	}
	return x, nil
}

// maxScope is how many namespaces a scope may have, and how many streams. Each event of the delegate repeats them.
const maxScope = 64

// CheckScope returns an error unless a credential with the role may have the scope.
func CheckScope(role eventpb.Role, s *eventpb.Scope) error {
	namespaces, streams, seen := len(s.GetNamespaces()), len(s.GetStreams()), len(s.GetReadNamespaces())
	switch {
	case seen > 0 && (role != eventpb.Role_ROLE_READER || namespaces+streams > 0):
		return errors.New("scope: only a reader has read_namespaces, and then nothing else")
	case seen > maxScope:
		return fmt.Errorf("scope: %d namespaces, at most %d are allowed; make several certificates", seen, maxScope)
	case role != eventpb.Role_ROLE_DELEGATE && s != nil && seen == 0:
		return fmt.Errorf("scope: only a delegate has one, but the role is %v", role)
	case role == eventpb.Role_ROLE_DELEGATE && namespaces+streams == 0:
		return errors.New("scope: a delegate needs at least one namespace or stream")
	case max(namespaces, streams) > maxScope:
		return fmt.Errorf("scope: %d namespaces and %d streams, at most %d of each are allowed; make several certificates", namespaces, streams, maxScope)
	}
	var errs []error
	for _, name := range slices.Concat(s.GetNamespaces(), s.GetReadNamespaces()) {
		errs = append(errs, policy.CheckNamespace(name))
	}
	for _, name := range s.GetStreams() {
		errs = append(errs, log.CheckNoteStream(name))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("scope: %w", err)
	}
	return nil
}

func canonCredential(b []byte, x *Credential) []byte {
	b = appendString(b, x.ID)
	b = append(b, byte(x.Kind), byte(x.Role))
	b = appendString(b, x.Name)
	b = append(b, x.SecretHash[:]...)
	b = appendUint(b, uint64(x.ExpiresNS))
	b = appendBool(b, x.Worker)
	if x.Scope != nil { // other roles keep the digests of earlier releases
		b = appendString(b, strings.Join(x.Scope.Namespaces, " "))
		b = appendString(b, strings.Join(x.Scope.Streams, " "))
	}
	if seen := x.Scope.GetReadNamespaces(); len(seen) > 0 {
		b = appendString(b, strings.Join(seen, " "))
	}
	return appendUint(b, uint64(x.Revision))
}

func credentialPB(x *Credential) *eventpb.SnapshotCredential {
	issued := &eventpb.CredentialIssued{Id: x.ID, Kind: x.Kind, Role: x.Role, Name: x.Name, ExpiresUnixNs: x.ExpiresNS, Worker: x.Worker, Cluster: x.Role == eventpb.Role_ROLE_FOLLOWER}
	issued.Scope = x.Scope
	if x.Kind == eventpb.CredentialKind_TOKEN {
		issued.SecretHash = x.SecretHash[:]
	}
	return &eventpb.SnapshotCredential{Issued: issued, Revision: uint64(x.Revision)}
}

func (l *loader) credential(pb *eventpb.SnapshotCredential) error {
	x, err := credentialOf(pb.Issued)
	if err != nil {
		return err
	}
	if err := l.next(sectionCredentials, x.ID); err != nil {
		return err
	}
	x.Revision = log.Revision(pb.Revision)
	l.s.putCredential(x)
	return l.revisions(pb.Revision)
}
