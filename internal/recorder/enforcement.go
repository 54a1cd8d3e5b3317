package recorder

import (
	"errors"
	"fmt"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
)

// mostNamed limits the nodes and the policies that the check names.
const mostNamed = 5

// checkEnforcement returns an error if the cluster has policies that its CNI does not enforce, or is not known to.
func checkEnforcement(d *recorded.CNIProfile, view fsm.View) error {
	var problems []string
	if nodes := d.UncoveredNodes(view); len(nodes) > 0 {
		claim := "Nothing is known to enforce"
		if d.Enforces == recorded.No {
			claim = "Nothing enforces"
		}
		problems = append(problems, fmt.Sprintf("%s your policies on these nodes: %s (%s)", claim, firstOf(nodes), d.WhyUncovered()))
	}
	if pods := skippedPods(d, view); len(pods) > 0 {
		problems = append(problems, fmt.Sprintf("The policies of these pods may not be enforced: %s (%s)", firstOf(pods), d.WhySkipped()))
	}
	var ignored []string
	for p := range view.Policies() {
		if reason := d.MayIgnore(p.Policy); reason != "" {
			ignored = append(ignored, fmt.Sprintf("%s (%s)", p.Policy.Ref, reason))
		}
	}
	if len(ignored) > 0 {
		problems = append(problems, "These policies may not be enforced: "+firstOf(ignored))
	}
	if len(problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(problems, ". "))
}

// skippedPods returns the pods that policies select, and that the CNI may leave open on any node.
func skippedPods(d *recorded.CNIProfile, view fsm.View) (pods []string) {
	denials := d.Denials(view, d.Coverage(view))
	for e := range view.Endpoints() {
		if d.Skips(e) && denials.Uncertain(view, e) != [2]bool{} {
			pods = append(pods, e.Ref.String())
		}
	}
	return pods
}

func firstOf(all []string) string {
	if len(all) > mostNamed {
		return fmt.Sprintf("%s and %d more", strings.Join(all[:mostNamed], ", "), len(all)-mostNamed)
	}
	return strings.Join(all, ", ")
}
