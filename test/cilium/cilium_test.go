//go:build linux

package cilium

import (
	"slices"
	"testing"

	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/cilium"
)

// Without Cilium's objects, a recorder copies the policies as an agent does, so its answers are varve's own.
func TestVarveGivesCiliumsVerdicts(t *testing.T) {
	cluster := readLines[object](t, "cluster.jsonl")
	probes := readLines[probe](t, "probes.jsonl.gz")
	differences := readDifferences(t)
	for _, set := range measuredSets(t) {
		t.Run(set.Name, func(t *testing.T) {
			r := record(t, slices.Concat(cluster, set.Objects), withTunnels)
			differing := map[bool][]probe{} // by varve's verdict
			for i, p := range probes {
				if allowed := r.answer(t, p).Allowed(); allowed != set.passed(i) {
					differing[allowed] = append(differing[allowed], p)
				}
			}
			switch {
			case len(differences[set.Name]) == 0:
				wantNone(t, "varve allows, and Cilium has dropped", differing[true])
				wantNone(t, "varve denies, and Cilium has passed", differing[false])
			case len(differing) == 0:
				t.Error("no packet differs; remove the set from differences.txt")
			}
		})
	}
}

func TestEachDifferenceIsARowOfTheTable(t *testing.T) {
	table := append(cilium.Differences(), cilium.OpenOnNodes, cilium.NodePort)
	sets := measuredSets(t)
	for name, rows := range readDifferences(t) {
		i := slices.IndexFunc(sets, func(s policySet) bool { return s.Name == name })
		if i < 0 {
			t.Fatalf("differences.txt names the set %s, which was not measured", name)
		}
		for _, row := range rows {
			isRejected := row == "rejected" && sets[i].RefusedBy != ""
			if !isRejected && !slices.ContainsFunc(table, func(d cilium.Difference) bool { return d.Name == row }) {
				t.Errorf("set %s: the table of differences has no row %s", name, row)
			}
		}
	}
}

// A recorder gives the verdict of its answer, or none. That takes long, so the test asks for it wherever the answer is not
// Cilium's, and for a sample of the rest. The sample shows that the recorder does not pass by leaving all undecided.
func TestARecorderIsNeverCertainAndWrong(t *testing.T) {
	const sampleEvery = 101
	cluster := slices.Concat(readLines[object](t, "cluster.jsonl"), readLines[object](t, "cilium.jsonl"))
	probes := readLines[probe](t, "probes.jsonl.gz")
	sample := map[bool]map[string]int{false: {}, true: {}} // outcomes, by whether the probe has passed
	sets := measuredSets(t)
	ran := 0
	for n, set := range sets {
		t.Run(set.Name, func(t *testing.T) {
			ran++
			r := record(t, slices.Concat(cluster, set.Objects))
			wrong := map[string][]probe{}
			for i, p := range probes {
				a := r.answer(t, p)
				if a.Allowed() != set.passed(i) {
					outcome := r.outcome(t, a)
					wrong[outcome] = append(wrong[outcome], p)
				} else if (i+n)%sampleEvery == 0 {
					sample[set.passed(i)][r.outcome(t, a)]++
				}
			}
			wantNone(t, "the recorder says allowed, and Cilium has dropped", wrong[states.Allowed])
			wantNone(t, "the recorder says denied, and Cilium has passed", wrong[states.Denied])
		})
	}
	if ran == len(sets) { // with -run, the sample may have only sets that differ
		wantMostly(t, states.Allowed, sample[true])
		wantMostly(t, states.Denied, sample[false])
	}
}

// measuredSets returns the sets that a cluster with Cilium's CRDs can have.
func measuredSets(t *testing.T) []policySet {
	return slices.DeleteFunc(readLines[policySet](t, "sets.jsonl.gz"), func(s policySet) bool { return s.Answered == "" })
}

func wantNone(t *testing.T, what string, probes []probe) {
	t.Helper()
	if len(probes) > 0 {
		t.Errorf("%s: %d probes; the first is %s; the last is %s", what, len(probes), probes[0], probes[len(probes)-1])
	}
}

// wantMostly allows a tenth of the outcomes to be undecided.
func wantMostly(t *testing.T, outcome string, counts map[string]int) {
	t.Helper()
	t.Logf("outcomes where Cilium has %s: %v", outcome, counts)
	opposite := counts[states.Allowed] + counts[states.Denied] - counts[outcome]
	if opposite > 0 || counts[outcome] < 9*counts[states.Undecided] {
		t.Errorf("want %s for nine in ten, and undecided for the rest", outcome)
	}
}
