package adopt

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/intent"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/internal/x/shell"
	"github.com/varve-net/varve/policy/suggest"
)

// The stages. The words are part of the API.
const (
	open     = "open"
	observed = "observed"
	tried    = "tried"
	enforced = "enforced"
)

const (
	// defaultFolder is the one that the printed commands name before a trial has named another.
	defaultFolder = "policies"
	// watchTime is how long the guard watches in the printed command, unless the window is shorter.
	watchTime = 10 * time.Minute
	// namedItems is how many reasons of one kind a namespace lists.
	namedItems = 3
)

// facts decide the stage of a namespace.
type facts struct {
	namespace      string
	pods           int
	window         time.Duration
	isDefaultDeny  bool
	usesKubernetes bool

	newest   *suggest.Need   // the one that has appeared last; or nil
	lastNS   int64           // of its last connection; 0: it has none
	unseen   []intent.Unseen // of all namespaces
	coverage *varvev1.Coverage
	blind    []string // what varve cannot see now

	trial    *trial // or nil
	drops    []*varvev1.AuditReplayGroup
	closed   []string // the public ports that it would close
	scanners []string
}

func (f *facts) nowNS() int64 { return f.coverage.ToUnixNs }

// wait collects the reasons for which a step is not safe yet.
type wait struct {
	reasons []string
	untilNS int64
	// commands may end some of the reasons.
	commands []string
}

func (w *wait) until(ns int64, format string, args ...any) {
	w.reasons, w.untilNS = append(w.reasons, fmt.Sprintf(format, args...)), max(w.untilNS, ns)
}

func (f *facts) progress() *varvev1.NamespaceProgress {
	out := &varvev1.NamespaceProgress{Namespace: f.namespace, Pods: uint32(f.pods), Drops: f.drops}
	var w wait
	if f.trial != nil && !f.isDefaultDeny {
		out.TrialSinceUnixNs, out.TrialFolder = f.trial.sinceNS, f.trial.folder
		out.TrialDigest = digestOf(f.trial.manifests)
	}
	switch {
	case f.isDefaultDeny:
		out.Stage, out.Next = enforced, "Now and then, look for drops, and mark the rules that nothing uses"
		out.Commands = []string{"varve audit outages", f.suggestCommand() + " --unused 30d"}
	case len(f.drops)+len(f.closed) > 0:
		f.addDrops(&w)
		out.Stage, out.Next = observed, "Add the missing rules, and try again; or, if you want these drops, run `"+f.enforceCommand()+"`"
		out.Commands = f.tryCommands()
	case f.trial != nil:
		f.addTrialTime(&w)
		f.addUnknown(&w)
		out.Stage, out.Next, out.Commands = tried, "Enforce the policies, with a guard", []string{f.enforceCommand()}
		if f.scanners != nil {
			out.Next += ". They have no rule for the rare connections of these scanners: " + phrase.List(f.scanners, namedItems)
		}
		delay(out, w, observed)
	default:
		f.addNewConnections(&w)
		f.addUnknown(&w)
		out.Stage, out.Next, out.Commands = observed, "Write the policies, read them, and try them", f.tryCommands()
		delay(out, w, open)
	}
	out.Waiting, out.WaitUntilUnixNs = w.reasons, w.untilNS
	return out
}

// delay takes back a stage and its step, if there is a reason to wait.
func delay(out *varvev1.NamespaceProgress, w wait, earlier string) {
	if len(w.reasons) == 0 {
		return
	}
	out.Stage, out.Next, out.Commands = earlier, "Wait, and ask again", w.commands
	if w.commands != nil {
		out.Next = "Wait, or run the jobs now if that is safe; then ask again"
	}
}

func (f *facts) addNewConnections(w *wait) {
	if f.lastNS == 0 {
		w.until(0, "no connection is recorded")
		return
	}
	recordNS := f.nowNS()
	for _, n := range f.coverage.Nodes {
		if n.RecordedFromUnixNs != 0 {
			recordNS = min(recordNS, n.RecordedFromUnixNs)
		}
	}
	switch {
	case f.newest != nil && f.newest.Evidence.FirstNS+int64(f.window) > f.nowNS():
		firstNS := f.newest.Evidence.FirstNS
		w.until(firstNS+int64(f.window), "new connections still appear, the last one %s ago: %s", f.ago(firstNS), f.newest.Text)
	case recordNS+int64(f.window) > f.nowNS():
		w.until(recordNS+int64(f.window), "the flow records began only %s ago", f.ago(recordNS))
	}
}

func (f *facts) ago(ns int64) string { return short(time.Duration(max(f.nowNS()-ns, 0))) }

// short returns such words as "24h", "1m30s" or "0s".
func short(d time.Duration) string {
	text := d.Truncate(time.Second).String()
	for _, zero := range []string{"m0s", "h0m"} {
		if rest, ok := strings.CutSuffix(text, zero); ok {
			text = rest + zero[:1]
		}
	}
	return text
}

func (f *facts) addTrialTime(w *wait) {
	switch endNS := f.trial.sinceNS + int64(f.window); {
	case endNS > f.nowNS():
		w.until(endNS, "the trial has run for %s of %s, without a drop", f.ago(f.trial.sinceNS), short(f.window))
	case f.lastNS < f.trial.sinceNS:
		w.until(0, "no connection is recorded since the trial began")
	}
}

// addUnknown adds the connections that no flow shows. A CronJob of any namespace may be a client here.
func (f *facts) addUnknown(w *wait) {
	var own, foreign []string
	for _, u := range f.unseen {
		switch {
		case u.Namespace == f.namespace:
			own = append(own, u.String())
		case u.IsCronJob():
			foreign = append(foreign, u.String())
		default:
			continue
		}
		if u.IsCronJob() && len(w.commands) < namedItems {
			w.commands = append(w.commands, fmt.Sprintf("kubectl create job -n %s --from=cronjob/%s %[2]s-1", u.Namespace, u.Name))
		}
	}
	if own != nil {
		w.until(0, "%s", phrase.List(own, namedItems))
	}
	if foreign != nil {
		w.until(0, "another namespace may have a client: %s", phrase.List(foreign, namedItems))
	}
	var nodes []string
	var endNS int64
	for _, n := range f.coverage.Nodes {
		for _, g := range n.Gaps {
			lasts := g.ToUnixNs >= f.nowNS() && g.ToUnixNs-g.FromUnixNs > int64(time.Minute)
			if lasts || (g.Gone && g.ToUnixNs+int64(f.window) > f.nowNS()) {
				nodes, endNS = append(nodes, n.Node), max(endNS, g.ToUnixNs)
			}
		}
	}
	if nodes != nil {
		w.until(endNS+int64(f.window), "the flows of %s have gaps", phrase.List(slices.Compact(nodes), namedItems))
	}
	w.reasons = append(w.reasons, f.blind...)
}

func (f *facts) addDrops(w *wait) {
	w.reasons = append(w.reasons, f.closed[:min(len(f.closed), namedItems)]...)
	for _, g := range f.drops[:min(len(f.drops), namedItems)] {
		verb := "would"
		if len(g.Missing) > 0 {
			verb = "may"
		}
		w.until(0, "the trial %s drop %s -> %s at %s (%s)", verb, g.From, g.To, g.Port, human.Plural(int(g.Events), "time"))
	}
	if more := len(f.drops) - namedItems; more > 0 {
		w.until(0, "and %d more", more)
	}
}

// folders returns the one for all policies, and that of the namespace.
func (f *facts) folders() (all, own string) {
	if f.trial == nil || path.Base(f.trial.folder) != f.namespace {
		return defaultFolder, path.Join(defaultFolder, f.namespace)
	}
	return path.Dir(f.trial.folder), f.trial.folder
}

func (f *facts) suggestCommand() string {
	all, _ := f.folders()
	return fmt.Sprintf("varve policy suggest -n %s --dir %s", f.namespace, shell.Word(all))
}

func (f *facts) tryCommands() []string {
	_, own := f.folders()
	return []string{f.suggestCommand(), "varve policy try " + shell.Word(own)}
}

func (f *facts) enforceCommand() string {
	_, own := f.folders()
	if f.trial != nil && path.Base(f.trial.folder) != f.namespace {
		own = f.trial.folder
	}
	watch := short(max(min(watchTime, f.window), time.Second))
	if f.usesKubernetes {
		return fmt.Sprintf("varve guard --watch %s -- kubectl apply -f %s", watch, shell.Word(own))
	}
	return fmt.Sprintf("varve policy apply --watch %s %s", watch, shell.Word(own))
}
