package fsm

import (
	"errors"
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Limits of a restore.
const (
	// stagingNS is how long a restore waits for its next part. After that it is forgotten.
	stagingNS = 10 * 60 * 1_000_000_000
	// maxStaged limits the size of a restore, in bytes of canonical rows. That is enough
	// for some tens of thousands of policies.
	maxStaged  = 64 << 20
	maxRestore = 64 // length of a restore's id, in bytes
)

// part is a row: one staged part of a restore. Its key is its number.
type part struct {
	restore  string
	set      *eventpb.SnapshotStaged // as in the log
	policies []*policy.Policy        // set.Policies, compiled, in the same order
	node     string                  // the node that took the request
	revision log.Revision
	timeNS   int64 // effective time
}

// staging sums up the parts that have arrived. It follows from them, so a snapshot does not
// have it. The zero staging means that no restore is under way.
type staging struct {
	Staging
	digest log.Digest
	bytes  int
	last   string // key of the last row
}

// Staging describes a restore that is under way.
type Staging struct {
	Restore  string
	Node     string // the node that took its first part
	Parts    uint32
	Revision log.Revision // of its first part
	TimeNS   int64        // effective time of its last part
}

// Staging returns the restore that is under way; false if there is none.
func (v View) Staging() (Staging, bool) {
	s := v.tables().underWay()
	return s, s.Restore != ""
}

func (t *tables) underWay() (s Staging) {
	for p := range all(t.parts) {
		s.add(p)
	}
	return s
}

func (s *Staging) add(p *part) {
	if s.Parts == 0 {
		s.Restore, s.Node, s.Revision = p.restore, p.node, p.revision
	}
	s.Parts, s.TimeNS = s.Parts+1, p.timeNS
}

// add adds a part, after checking it and that it is the next one. Do not use the staging
// after an error.
func (s *staging) add(p *part, labelLimit int) error {
	if p.set.Part != s.Parts {
		return fmt.Errorf("part: got %d, but the next one is %d", p.set.Part, s.Parts)
	}
	switch declared := len(p.set.Namespaces) + len(p.set.Policies); {
	case declared+len(p.set.Objects) == 0:
		return errors.New("the part has neither a namespace nor a policy")
	case declared > 0 && len(p.set.Objects) > 0:
		return errors.New("objects: a part with namespaces or policies must have none")
	}
	var own log.Digest
	var scratch []byte
	row := func(key string, hash log.Hash) error {
		if key <= s.last {
			return errors.New("it is out of order, or given twice")
		}
		s.last = key
		own.Add(hash)
		s.digest.Add(hash)
		if s.bytes += len(key) + len(scratch); s.bytes > maxStaged {
			return fmt.Errorf("the restore has more than %d bytes in all", maxStaged)
		}
		return nil
	}
	for i, n := range p.set.Namespaces {
		err := checkNamespace(n.GetName(), n.GetLabels(), labelLimit)
		if scratch = appendMap(scratch[:0], n.GetLabels()); err == nil {
			err = row("n"+n.Name, declaredNamespace(n.Name, scratch))
		}
		if err != nil {
			return fmt.Errorf("namespaces[%d]: %.80q: %w", i, n.GetName(), err)
		}
	}
	for i, compiled := range p.policies {
		key := policyKey(compiled.Ref)
		scratch = appendPolicySet(scratch[:0], p.set.Policies[i])
		if err := row("p"+key, declaredPolicy(key, scratch)); err != nil {
			return fmt.Errorf("policies[%d]: %s: %w", i, compiled.Ref, err)
		}
	}
	for i, o := range p.set.Objects {
		scratch = encodeObject(o)
		if err := row("o"+o.GetStream(), stagedObject(scratch)); err != nil {
			return fmt.Errorf("objects[%d]: %.300s: %w", i, o.GetStream(), err)
		}
	}
	if sum, want := own.Sum(), p.set.Digest; string(sum[:]) != string(want) {
		return fmt.Errorf("digest: got %x, but the part's rows have %s", want, sum)
	}
	s.Staging.add(p)
	return nil
}

// checkNamespace checks a namespace of a snapshot.
func checkNamespace(name string, labels map[string]string, labelLimit int) error {
	if err := policy.CheckNamespace(name); err != nil {
		return err
	}
	if err := checkLabels(labels, labelLimit); err != nil {
		return err
	}
	if labels[labelNamespaceName] != name {
		return fmt.Errorf("label %s is %.80q, but must be the namespace's name", labelNamespaceName, labels[labelNamespaceName])
	}
	return nil
}

// checkRestore checks the id of a restore.
func checkRestore(id string) error {
	if id == "" || len(id) > maxRestore {
		return fmt.Errorf("restore: %d bytes, want 1 to %d", len(id), maxRestore)
	}
	if err := checkText(id, maxRestore, false); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	return nil
}

// restoreInProgress reports whether a restore is under way at a time.
func (s *State) restoreInProgress(now int64) bool {
	return s.staged.Restore != "" && now-s.staged.TimeNS < stagingNS
}

// stagingOf returns the restore that an event belongs to.
func (s *State) stagingOf(c *change, restore string) (*staging, error) {
	if err := checkRestore(restore); err != nil {
		return nil, err
	}
	if !s.restoreInProgress(c.now) || s.staged.Restore != restore {
		return nil, fmt.Errorf("restore %s: is not under way: it never began, has ended, or nothing of it arrived for 10 minutes; start the restore again", restore)
	}
	return &s.staged, nil
}

// rebuildStaged recomputes staged from the parts. They were checked when they were staged.
func (s *State) rebuildStaged() {
	s.staged = staging{}
	for p := range all(s.parts) {
		if err := s.staged.add(p, maxManyLabels); err != nil {
			panic(fmt.Sprintf("fsm: staged part %d of restore %s is not valid: %v", p.set.Part, p.restore, err))
		}
	}
}

// unstage removes the parts of the restore that is under way.
func (s *State) unstage() {
	for i := range s.staged.Parts {
		remove(s, s.parts, &s.write.part, i)
	}
	s.staged = staging{}
}

// collectStaged removes a restore whose next part did not arrive in time.
func (s *State) collectStaged(now int64) {
	if s.staged.Restore != "" && !s.restoreInProgress(now) {
		s.unstage()
	}
}

func (s *State) putPart(p part) { put(s, s.parts, &s.write.part, p.set.Part, p) }
