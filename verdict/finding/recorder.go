package finding

import (
	"cmp"

	"github.com/varve-net/varve/log"
)

// Recorder says that the answer is that of a recorder.
var Recorder = remark("recorder", Caveat, always, "A recorder says what the policies mean, not what the cluster's CNI did.")

// CNI names the cluster's CNI, and what shows it.
type CNI struct {
	Kind         Kind[CNI]
	Name, Detail string
}

// Kinds of CNI.
var (
	CNIProfile      = variant[CNI]("dialect")
	EnforcesNothing = variant[CNI]("enforces-nothing")
)

func (f CNI) say(Clock) statement {
	if f.Kind == EnforcesNothing {
		return Caveat.says(f.Kind, "No policy is enforced: the cluster runs %s%s.", f.Name, maybe(" (%s)", f.Detail)).weighs(kept)
	}
	return Caveat.says(f.Kind, "It is judged as %s does%s.", f.Name, maybe(": %s", f.Detail)).weighs(wide)
}

// HostPod says that the CNI selects no pod in the host's network.
type HostPod struct {
	CNI    string `api:"Name"`
	Policy string `api:"Denying"`
}

func (f HostPod) say(Clock) statement {
	return Caveat.says("host-pod", "With %s, a pod in the host's network counts as its node: no selector of %s matches.",
		f.CNI, f.Policy).weighs(kept)
}

// Redirected says where a local redirect of the CNI leads.
type Redirected struct{ Name, Server string }

func (f Redirected) say(Clock) statement {
	return Caveat.says("redirected", "The local redirect %s sends it to %s.", f.Name, f.Server).weighs(kept)
}

// IgnoredLabel says that Cilium cannot select by a label.
type IgnoredLabel struct {
	Policy string `api:"Denying"`
	Label  string `api:"Wanted"`
}

func (f IgnoredLabel) say(Clock) statement {
	return Caveat.says("ignored-label", "%s selects by %s, but Cilium leaves that label out of identities.", f.Policy, f.Label).weighs(kept)
}

// OwnPolicies is the outcome without the policies of another CNI.
type OwnPolicies struct {
	Outcome string `api:"Reason"`
}

func (f OwnPolicies) say(Clock) statement {
	return Caveat.says("own-policies", "By Kubernetes' own policies, it is %s.", f.Outcome).weighs(kept)
}

// FoundFirst says that no recorded change is the cause.
var FoundFirst = remark("found-first", Cause, kept, "It was already so when recording began.")

// Late says that the recorder knows only the earliest time of a change.
type Late struct {
	Kind   Kind[Late]
	TimeNS int64
}

// Kinds of Late.
var (
	FoundLate = variant[Late]("found-late")
	AfterGap  = variant[Late]("after-gap")
)

func (f Late) say(c Clock) statement {
	if f.Kind == AfterGap {
		return Cause.says(f.Kind, "The recorder found that late, in a listing: it happened after %s.", c.time(f.TimeNS)).weighs(kept)
	}
	return Cause.says(f.Kind, "The recorder found that late: it happened after %s.", c.time(f.TimeNS)).weighs(kept)
}

// Listed says that a policy has come with a listing of the cluster's objects.
type Listed struct {
	Kind    Kind[Listed]
	Policy  string `api:"Denying"`
	Because []Finding
}

// Kinds of Listed.
var (
	AlreadySo   = variant[Listed]("already-so")
	ListedLater = variant[Listed]("listed-later")
)

func (f Listed) say(c Clock) statement {
	if f.Kind == AlreadySo {
		return Cause.says(f.Kind, "Policy %s was already so when recording began.%s", policyName(f.Policy), c.then(f.Because)).weighs(kept)
	}
	return Cause.says(f.Kind, "Policy %s is from a listing after a gap.%s", policyName(f.Policy), c.then(f.Because)).weighs(kept)
}

// Written has the field manager of a listed object.
type Written struct {
	Author string
	TimeNS int64
}

func (f Written) say(c Clock) statement {
	return fragment.says("written", "Its metadata says: last written%s at %s.", maybe(" by %s", f.Author), c.time(f.TimeNS))
}

// Foreign is the last change of a policy of another CNI.
type Foreign struct {
	Kind     Kind[Foreign]
	Author   string
	Verb     string `api:"Reason"`
	Object   string `api:"Detail"`
	Revision log.Revision
	TimeNS   int64
	Diff     string `api:"Block"`
}

// Kinds of Foreign.
var (
	ForeignChange = variant[Foreign]("foreign-change")
	ForeignListed = variant[Foreign]("foreign-listed")
)

func (f Foreign) say(c Clock) statement {
	if f.Kind == ForeignListed {
		return Cause.says(f.Kind, "Not judged: %s, last written%s at %s.", f.Object, maybe(" by %s", f.Author), c.time(f.TimeNS))
	}
	return Cause.says(f.Kind, "Not judged: %s %s %s at %s (%s).",
		cmp.Or(f.Author, "somebody"), f.Verb, f.Object, c.time(f.TimeNS), revisions(f.Revision)).above(f.Diff)
}

var _ = register(HostPod{}, Redirected{}, IgnoredLabel{}, OwnPolicies{}, Written{})
