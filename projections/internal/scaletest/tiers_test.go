package scaletest

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

func tiered(t *testing.T, subject, rules string) []*policy.Policy {
	t.Helper()
	all, _, err := policy.Parse("", []byte("{apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, metadata: {name: p}, "+
		"spec: {tier: Admin, priority: 1, subject: {namespaces: "+subject+"}, "+rules+"}}"), policy.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func smallCluster(t *testing.T) (*gencluster.Cluster, *projections.Tables) {
	t.Helper()
	g, err := gencluster.New(gencluster.Config{Namespaces: 20, Pods: 20, LocalPods: 5, Nodes: 3})
	if err != nil {
		t.Fatal(err)
	}
	tables, err := projections.Build(g.State.View(), gencluster.Node)
	if err != nil {
		t.Fatal(err)
	}
	return g, tables
}

func TestADefaultDenyNeedsNoRowForEachIdentity(t *testing.T) {
	g, before := smallCluster(t)
	err := g.SetParsed(
		tiered(t, "{}", "ingress: [{action: Deny, from: [{namespaces: {}}]}], egress: [{action: Deny, to: [{networks: [0.0.0.0/0]}]}]"),
	)
	if err != nil {
		t.Fatal(err)
	}
	after, err := projections.Build(g.State.View(), gencluster.Node)
	if err != nil || after.Classes.Len() != before.Classes.Len() || after.Policy.Digest() == before.Policy.Digest() {
		t.Errorf("%d rows of classes, then %d; %v", before.Classes.Len(), after.Classes.Len(), err)
	}
}

// The policy selects nobody on this node, and needs far more than 100,000 rows on another.
func TestTheCountLooksAtOtherNodesAndStopsEarly(t *testing.T) {
	g, here := smallCluster(t)
	var rules []string
	for i := range 25 {
		var ports []string
		for j := range 25 {
			ports = append(ports, fmt.Sprintf("{tcp: {destinationPort: {range: {start: %d, end: %d}}}}", 1+64*(25*i+j), 62+64*(25*i+j)))
		}
		rules = append(rules,
			fmt.Sprintf("{action: Deny, to: [{networks: [0.0.0.0/0, 192.0.2.%d/32]}], protocols: [%s]}", i, strings.Join(ports, ",")))
	}
	set := tiered(t, "{matchLabels: {kubernetes.io/metadata.name: ns019}}", "egress: ["+strings.Join(rules, ",")+"]")
	fits := func(n projections.Need) bool { return n["policy"] < 10_000 }
	change := projections.Change{View: g.State.View(), Set: set}
	if need, locked, err := here.NeedAfter(change, 10_000, fits); err != nil || !fits(need) || locked != nil {
		t.Errorf("this node needs %v, %v, %v", need, locked, err)
	}
	node := projections.MostSelected(change.View, gencluster.Node, set)
	_, locked, err := (&projections.Tables{Node: node}).NeedAfter(change, 10_000, fits)
	if err != nil || node == gencluster.Node || len(locked) == 0 {
		t.Fatalf("node %q locks %v, %v", node, locked, err)
	}
	if size, ok := errors.AsType[*projections.SizeError](locked[0]); !ok || size.Need > 100_000 {
		t.Errorf("the count has not stopped early: %v", locked[0])
	}
}
