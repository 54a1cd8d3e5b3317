package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/cluster/epoch"
)

const (
	// keyEpoch has an epoch.Record in the Secret. The other keys repeat a part of it for agents of the releases.
	keyEpoch = "epoch"
	// markAnnotation has the epoch.Mark of a Node. It ends with the Node, and only the node itself may write it.
	markAnnotation = "varve.net/member"
	// nodesInPage is how many Nodes are read at once.
	nodesInPage = "50"
)

// registry keeps the record of epochs in the Secret, and reads machines from their Nodes. No request has a
// resourceVersion, so each is answered by a quorum of the API server's database.
type registry struct {
	*Client
	node string
}

// Registry returns the proof of which machines exist, as one node sees it. It is for varve's agent.
func (c *Client) Registry(node string) epoch.Registry { return registry{c, node} }

// classify adds the errors of package epoch.
func classify(what string, err error) error {
	switch {
	case err == nil:
		return nil
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err):
		return epoch.ErrConflict
	case apierrors.IsUnauthorized(err):
		return fmt.Errorf("%s: %w: %w", what, epoch.ErrUnknown, err)
	}
	return fmt.Errorf("%s: %w", what, err)
}

func (r registry) secret() string { return "secret " + r.namespace + "/" + secretName }

func (r registry) Read(ctx context.Context) (record epoch.Record, err error) {
	var s corev1.Secret
	if err := r.core.Get().Namespace(r.namespace).Resource("secrets").Name(secretName).Do(ctx).Into(&s); apierrors.IsNotFound(err) {
		return record, nil
	} else if err != nil {
		return record, classify(r.secret(), err)
	}
	if text, ok := s.Data[keyEpoch]; ok {
		if err := json.Unmarshal(text, &record); err != nil {
			return record, fmt.Errorf("%s: key %s: %w; delete the Secret, and the leader writes it again", r.secret(), keyEpoch, err)
		}
	}
	// A voter of a release changes only its own keys, and is always in the first epoch.
	addresses := strings.Fields(string(s.Data[keyAddresses]))
	if record.Epoch == 0 && (record.Token != string(s.Data[keyAuthority]) || record.Founder == "") {
		record.Founder, record.Token = string(s.Data[keyFounder]), string(s.Data[keyAuthority])
	}
	if record.Epoch == 0 && !slices.Equal(addresses, addressesOfVoters(record.Voters)) {
		record.Voters = nil
		for _, a := range addresses {
			record.Voters = append(record.Voters, epoch.Voter{Address: a})
		}
	}
	record.Version = s.ResourceVersion
	return record, nil
}

func addressesOfVoters(voters []epoch.Voter) (all []string) {
	for _, v := range voters {
		if v.Address != "" {
			all = append(all, v.Address)
		}
	}
	slices.Sort(all)
	return all
}

// Swap also writes the list of the nodes that may vote, if no voter can: in a new cluster, and after all are gone.
func (r registry) Swap(ctx context.Context, record epoch.Record) error {
	founds := record.Version == "" && record.Token == ""
	if !founds {
		if err := r.swap(ctx, record); !apierrors.IsForbidden(err) {
			return err
		}
	}
	if err := r.listVoters(ctx, forClaim); err != nil {
		return err
	}
	return r.swap(ctx, record)
}

func (r registry) swap(ctx context.Context, record epoch.Record) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	data := map[string][]byte{
		keyEpoch: text, keyFounder: []byte(record.Founder), keyAuthority: []byte(record.Token),
		keyAddresses: []byte(strings.Join(addressesOfVoters(record.Voters), "\n")),
	}
	if record.Version == "" {
		s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: secretName, Namespace: r.namespace}, Data: data}
		return classify(r.secret(), r.core.Post().Namespace(r.namespace).Resource("secrets").Body(s).Do(ctx).Error())
	}
	body, err := json.Marshal(map[string]any{"metadata": map[string]string{"resourceVersion": record.Version}, "data": data})
	if err != nil {
		return err
	}
	return classify(r.secret(),
		r.core.Patch(types.MergePatchType).Namespace(r.namespace).Resource("secrets").Name(secretName).Body(body).Do(ctx).Error())
}

func (r registry) Machine(ctx context.Context, name string) (*epoch.Machine, error) {
	var n corev1.Node
	err := r.core.Get().Resource("nodes").Name(name).Do(ctx).Into(&n)
	if apierrors.IsNotFound(err) && !apierrors.IsUnexpectedServerError(err) {
		return nil, nil //nolint:nilnil // nil means that the Node was deleted
	} else if err != nil { // also a 404 of a proxy, which proves nothing
		return nil, classify("node "+name, err)
	}
	return r.describe(&n), nil
}

func (r registry) Machines(ctx context.Context, controlPlane bool) iter.Seq2[*epoch.Machine, error] {
	return func(yield func(*epoch.Machine, error) bool) {
		selectors := []string{""}
		if controlPlane {
			selectors = r.voterSelectors()
		}
		for n, err := range r.listNodes(ctx, fromQuorum, selectors...) {
			if err != nil {
				yield(nil, err)
				return
			}
			if !yield(r.describe(n), nil) {
				return
			}
		}
	}
}

func (r registry) describe(n *corev1.Node) *epoch.Machine {
	m := machineOf(n)
	m.ControlPlane = r.voterLabel.Selects(n.Labels)
	return m
}

func machineOf(n *corev1.Node) *epoch.Machine {
	m := &epoch.Machine{Name: n.Name, Addresses: internalAddresses(n)}
	m.Ran = slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Reason == reasonUp })
	if mark := new(epoch.Mark); json.Unmarshal([]byte(n.Annotations[markAnnotation]), mark) == nil {
		m.Mark = mark
	}
	return m
}

func (r registry) SetMark(ctx context.Context, m epoch.Mark) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	body, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{markAnnotation: string(text)}}})
	if err != nil {
		return err
	}
	err = r.core.Patch(types.MergePatchType).Resource("nodes").Name(r.node).Body(body).Do(ctx).Error()
	if apierrors.IsNotFound(err) {
		return fmt.Errorf("%w: %w", epoch.ErrUnknown, err)
	}
	return classify("node "+r.node, err)
}

// Owner identifies the cluster by its namespace kube-system, which cannot be deleted.
func (r registry) Owner(ctx context.Context) (epoch.Owner, error) {
	var n corev1.Namespace
	err := r.core.Get().Resource(namespacesResource.Resource).Name(metav1.NamespaceSystem).Do(ctx).Into(&n)
	return epoch.Owner{UID: string(n.UID), Created: n.CreationTimestamp.Time}, classify("namespace "+metav1.NamespaceSystem, err)
}

func (registry) Proof() (string, error) {
	token, err := os.ReadFile(NodeTokenPath)
	return string(token), err
}
