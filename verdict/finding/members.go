package finding

// Pods is the size of a workload.
type Pods struct {
	Subject string
	Total   uint64
}

func (f Pods) say(Clock) statement {
	return Caveat.says("pods", "Workload %s has %s pods.", f.Subject, number(f.Total)).weighs(wide)
}

// PodsAgree says that the answer is true for all pods of the workloads.
var PodsAgree = remark("pods-agree", Caveat, wide, "All have the same result.")

// Pair is about one pair of pods of workloads whose results differ.
type Pair struct {
	Kind           Kind[Pair]
	Client, Server string
	Because        []Finding
}

// Kinds of Pair.
var (
	PodsDiffer = variant[Pair]("pods-differ")
	OtherPods  = variant[Pair]("other-pods")
)

func (f Pair) say(c Clock) statement {
	if f.Kind == PodsDiffer {
		return Caveat.says(f.Kind, "The results differ, and this answer is only for %s -> %s.", f.Client, f.Server)
	}
	return Caveat.says(f.Kind, "For %s -> %s: %s", f.Client, f.Server, c.join(f.Because, " ")).weighs(wide)
}

// PodsPass names the pods that pass, although the answer for their workload is a denial.
type PodsPass struct {
	Client, Server string
	Examples       []string `api:"Found"`
}

func (f PodsPass) say(Clock) statement {
	return Caveat.says("pods-pass", "Other pods pass%s.", maybe(": %s", list(f.Examples))).weighs(kept)
}

var _ = register(Pods{}, PodsPass{})
