package blame

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

var outages = flag.Int("outages", 200, "how many outages TestRandomOutages explains")

// maxMutations is how many changes an application gets at most, until one breaks it.
const maxMutations = 25

// An application gets random changes until real packets fail. `audit why` must name the last change or the place, or
// say that it does not know. Each of its remedies must make the packets pass.
func TestRandomOutages(t *testing.T) {
	seed := testseed.Get(t)
	w := newSharedCluster(t)
	var s score
	for number := 0; s.outages < *outages && number < 2**outages; number++ {
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			a := newApplication(w.with(t), rand.New(rand.NewPCG(seed, uint64(number))), number)
			defer a.close()
			a.breakAndAsk(&s)
		})
	}
	if s.outages == 0 {
		t.Fatal("nothing broke")
	}
	slices.Sort(s.times)
	t.Logf("%d outages: %d right, %d unknown; %d reverts and %d policies were run; a question takes %s (median)",
		s.outages, s.right, s.unknown, s.reverts, s.policies, s.times[len(s.times)/2].Round(100*time.Microsecond))
	if s.right*10 < s.outages*9 {
		t.Errorf("only %d of %d answers are right", s.right, s.outages)
	}
}

type score struct {
	outages, right, unknown, reverts, policies int
	times                                      []time.Duration
}

func (a *application) revision() uint64 {
	s, err := a.n1.Status(a.Context())
	a.Must(err)
	return s.Revision
}

func (a *application) expectSuccess(after string) {
	a.Helper()
	a.Eventually("the connection after "+after, func(context.Context) error {
		if p := a.failingClient(); p != nil {
			return errors.New(p.name + " fails")
		}
		return nil
	})
}

func (a *application) breakAndAsk(s *score) {
	a.expectSuccess("the start")
	for range maxMutations {
		a.noise("")
		a.expectSuccess("harmless changes")
		first := a.revision() + 1
		m := a.mutate()
		if m.text == "" {
			continue
		}
		last := a.revision()
		a.Logf("revisions %d to %d: %s", first, last, m.text)
		client := a.failingClient()
		if client != nil && !m.quiet {
			a.noise(m.place)
			client = a.failingClient()
		}
		if client != nil {
			a.judge(s, m, client, func(e *varvev1.AuditEvent) bool { return first <= e.GetRevision() && e.GetRevision() <= last })
		}
		if m.repair != nil {
			m.repair()
		}
		if client != nil {
			return
		}
	}
}

// judge asks at the client's node, compares the answer with a mutation, and tries its remedies.
func (a *application) judge(s *score, m mutation, client *pod, isBreak func(*varvev1.AuditEvent) bool) {
	question := &varvev1.WhyRequest{From: pick(a.r, client.name, a.namespace+"/client"), To: a.to, Port: a.port}
	began := time.Now()
	why := a.why(question, "--socket", client.node.Socket())
	s.times = append(s.times, time.Since(began))
	s.outages++
	d, e := why.GetDiagnosis(), why.GetEvidence()
	blames := len(d.GetCauses()) > 0
	names := slices.ContainsFunc(d.GetCauses(), isBreak) ||
		!blames && (why.Outcome == "denied" && isBreak(why.Flip.GetEvent()) || slices.ContainsFunc(e.GetChanges(), isBreak))
	if m.place != "" {
		names = !blames && e.GetFinding() == m.finding && strings.Contains(e.GetText(), m.place)
	}
	answer := fmt.Sprintf("%v: %s %s\n%v\n%v\n%v", question, why.Outcome, why.Explanation, why.Flip.GetEvent(), d, e)
	switch {
	case names:
		s.right++
	case blames, m.place != "" && e.GetFailing() && e.Finding != m.finding && e.Finding != "unanswered" && e.Finding != "dns":
		a.Errorf("wrong cause for %q: %s", m.text, answer)
	default:
		s.unknown++
		a.Logf("unknown: %s", answer)
	}
	a.tryRemedies(s, d, answer)
}

var (
	restartRE  = regexp.MustCompile(`Start the agent of node (\S+) with (.*?) again`)
	endpointRE = regexp.MustCompile(`^varve endpoint \w+ (\S+)`)
)

func (a *application) tryRemedies(s *score, d *varvev1.AuditDiagnosis, answer string) {
	if manifest := d.GetAllow().GetManifest(); manifest != "" {
		s.policies++
		a.Must(a.run(a.n1, manifest, "policy", "apply", "-"))
		if p := a.failingClient(); p != nil {
			a.Errorf("%s fails with the narrowest policy: %s", p.name, answer)
		}
		a.Must(a.run(a.n1, manifest, "policy", "delete", "-f", "-"))
	}
	restarts := restartRE.FindAllStringSubmatch(d.GetText(), -1)
	for _, found := range restarts {
		node := map[string]*testcluster.Machine{"n1": a.n1, "n2": a.n2}[found[1]]
		a.restart(node, append(slices.Clone(a.flags[node]), strings.Fields(found[2])...)...)
	}
	for _, command := range d.GetCommands() {
		a.Must(a.run(cmp.Or(a.nodeOf(endpointRE.FindStringSubmatch(command)), a.n1), "", strings.Fields(command)[1:]...))
	}
	if len(restarts)+len(d.GetCommands()) == 0 {
		return
	}
	s.reverts++
	if p := a.failingClient(); p != nil {
		a.Errorf("%s fails after the remedy: %s", p.name, answer)
	}
}

// nodeOf returns the node of the pod in a match of endpointRE; nil without one.
func (a *application) nodeOf(match []string) *testcluster.Machine {
	for _, x := range a.workloads {
		for _, p := range x.pods {
			if match != nil && p.name == match[1] {
				return p.node
			}
		}
	}
	return nil
}
