package blame

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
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
// say that it does not know. Its answer must be short, and say in its first line that the client fails. Each of its remedies
// must make the packets pass.
func TestRandomOutages(t *testing.T) {
	seed := testseed.Get(t)
	w := newSharedCluster(t)
	var s score
	for number := 0; s.outages < *outages && number < 2**outages; number++ {
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			if number%40 == 7 {
				newRoutedApplication(w.with(t), number).masqueradeAndAsk(&s)
				return
			}
			a := newApplication(w.with(t), rand.New(rand.NewPCG(seed, uint64(number))), number, false)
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
			a.noise(m.place.GetServer())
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
	question := &varvev1.WhyRequest{From: client.name, To: a.to, Port: a.port}
	if a.workloads["client"] != nil {
		question.From = pick(a.r, client.name, a.namespace+"/client", a.namespace+"/deploy/client")
	}
	began := time.Now()
	why := a.why(question, "--socket", client.node.Socket())
	s.times = append(s.times, time.Since(began))
	s.outages++
	d, e := why.GetDiagnosis(), why.GetEvidence()
	blames := len(d.GetCauses()) > 0
	names := slices.ContainsFunc(d.GetCauses(), isBreak)
	if !blames {
		names = (why.Outcome == "denied" && isBreak(why.Flip.GetEvent())) || slices.ContainsFunc(e.GetChanges(), isBreak)
	}
	if m.place != nil {
		rightFinding := e.GetFinding() == m.finding || e.GetFinding() == "dns"
		names = !blames && rightFinding && hasPlace(briefOf(why), m.place)
	}
	short := a.shortAnswer(question, client.node)
	answer := fmt.Sprintf("%v:\n%s%v\n%v\n%v", question, short, why.Flip.GetEvent(), d, e)
	a.checkSize(why, short)
	fails := a.checkFirstLine(question, client.node, why, short)
	misses := a.checkMiss(m, why, answer)
	wrongFinding := m.place != nil && e.GetFailing() && !slices.Contains([]string{m.finding, "unanswered", "dns"}, e.Finding)
	switch {
	case names && fails && misses:
		s.right++
		a.Logf("right:\n%s", short)
	case !names && (blames || wrongFinding):
		a.Errorf("wrong cause for %q: %s", m.text, answer)
	default:
		s.unknown++
		a.Logf("unknown: %s", answer)
	}
	a.tryRemedies(s, why, answer, question.From)
}

// tryRemedies follows the answer. The policy for one pod need not help the others, which may have other labels.
func (a *application) tryRemedies(s *score, why *varvev1.WhyResponse, answer, from string) {
	d := why.GetDiagnosis()
	if manifest := d.GetAllow().GetManifest(); manifest != "" {
		s.policies++
		a.Must(a.run(a.n1, manifest, "policy", "apply", "-"))
		clients := a.workloads["client"].pods
		if i := slices.IndexFunc(clients, func(p *pod) bool { return p.name == from }); i >= 0 {
			clients = clients[i : i+1]
		}
		if p := a.failingAmong(clients); p != nil {
			a.Errorf("%s fails with the narrowest policy: %s", p.name, answer)
		}
		a.Must(a.run(a.n1, manifest, "policy", "delete", "-f", "-"))
	}
	commands, restarts := d.GetCommands(), 0
	for _, f := range why.Findings {
		if f.Kind == "restart-agent" {
			node := map[string]*testcluster.Machine{"n1": a.n1, "n2": a.n2}[f.Nodes[0]]
			a.restart(node, append(slices.Clone(a.flags[node]), strings.Fields(f.Command)...)...)
			restarts++
		}
	}
	for _, command := range commands {
		a.Must(a.run(pick(a.r, a.n1, a.n2), "", strings.Fields(command)[1:]...))
	}
	if restarts+len(commands) == 0 {
		return
	}
	s.reverts++
	if p := a.failingClient(); p != nil {
		a.Errorf("%s fails after the remedy: %s", p.name, answer)
	}
}
