package fsm

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// labelNamespaceName is a label of every namespace with the namespace's name. Kubernetes
// has it since 1.21; here it is set even if the event has another value.
const labelNamespaceName = "kubernetes.io/metadata.name"

// namespaceSet stores a namespace. If its labels changed, its endpoints get other
// identities.
func (s *State) namespaceSet(c *change, set *eventpb.NamespaceSet) error {
	if err := policy.CheckNamespace(set.Name); err != nil {
		return err
	}
	labels := set.Labels
	if labels == nil {
		labels = map[string]string{}
	}
	labels[labelNamespaceName] = set.Name
	if err := checkLabels(labels, s.labelLimit()); err != nil {
		return fmt.Errorf("namespace %s: %w", set.Name, err)
	}
	changes := []relabelling{s.relabelling(set.Name, labels)}
	if err := s.canRelabel(c, changes); err != nil {
		return fmt.Errorf("namespace %s: %w", set.Name, err)
	}
	s.relabel(c, changes)
	s.putNamespace(Namespace{Name: set.Name, Labels: labels, Revision: c.rev})
	return nil
}

// relabelling says which endpoints of a namespace need another identity when the namespace
// gets other labels.
type relabelling struct {
	namespace string
	endpoints []*cell[string, Endpoint] // those that need another identity
	needs     []*identityNeed           // what each of these needs
	made      map[string]*identityNeed  // needs of all workloads in the namespace, by workloadKey
}

func (s *State) relabelling(namespace string, labels map[string]string) relabelling {
	r := relabelling{namespace: namespace, made: map[string]*identityNeed{}}
	s.inNamespace(namespace, func(c *cell[string, Endpoint]) bool {
		e := &c.row
		s.scratch = workloadKey(s.scratch[:0], e)
		n, ok := r.made[string(s.scratch)]
		if !ok {
			workload := string(s.scratch)
			n = s.makeNeed(e, labels)
			r.made[workload] = n
		}
		if id, _ := s.identityOf(n); id != e.Identity {
			r.endpoints, r.needs = append(r.endpoints, c), append(r.needs, n)
		}
		return true
	})
	return r
}

// needsOf returns the needs of several relabellings, in their order.
func needsOf(changes []relabelling) []*identityNeed {
	var needs []*identityNeed
	for _, r := range changes {
		needs = append(needs, r.needs...)
	}
	return needs
}

// canRelabel returns an error unless there are enough identities for all changes. It changes nothing.
func (s *State) canRelabel(c *change, changes []relabelling) error {
	return s.canAcquire(needsOf(changes), c.rev, c.now)
}

// relabel gives the endpoints their new identities. canRelabel must have succeeded before.
func (s *State) relabel(c *change, changes []relabelling) {
	ids := s.acquire(needsOf(changes), c.rev, c.now)
	for _, r := range changes {
		for i, cell := range r.endpoints {
			s.release(cell.row.Identity, c.rev, c.now)
			e := s.editEndpoint(cell)
			e.Identity, e.IdentityRevision, e.Revision = ids[i], c.rev, c.rev
		}
		ids = ids[len(r.endpoints):]
		s.replaceNeeds(r.namespace, r.made)
	}
}

// namespaceDeleted removes a namespace that has no endpoints. Its policies stay, and apply
// again if somebody creates a namespace of the same name: the deletion of a namespace never
// opens a connection.
func (s *State) namespaceDeleted(d *eventpb.NamespaceDeleted) error {
	if _, ok := lookup(s.namespaces, d.Name); !ok {
		return fmt.Errorf("namespace %.80q: does not exist", d.Name)
	}
	var live *Endpoint
	s.inNamespace(d.Name, func(c *cell[string, Endpoint]) bool {
		live = &c.row
		return false
	})
	if live != nil {
		return fmt.Errorf("namespace %s: it still has endpoint %s; delete its endpoints first", d.Name, live.Ref)
	}
	s.replaceNeeds(d.Name, nil)
	s.removeNamespace(d.Name)
	return nil
}

func (s *State) removeNamespace(name string) {
	s.note(Change{Kind: ChangeNamespace, name: name})
	remove(s, s.namespaces, &s.write.namespace, name)
}

// inNamespace calls fn for each endpoint of a namespace, sorted by name, until fn returns
// false. fn must not change endpoints.
func (t *tables) inNamespace(name string, fn func(c *cell[string, Endpoint]) bool) {
	prefix := name + keySep
	tree(t.endpoints).Ascend(prefix, func(key string, c *cell[string, Endpoint]) bool {
		return strings.HasPrefix(key, prefix) && fn(c)
	})
}
