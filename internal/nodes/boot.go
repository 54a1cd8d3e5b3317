package nodes

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
)

// This file decides how a node starts (ADR 125). It reads and writes nothing: join*.go collects the evidence,
// and acts.

// BootEvidence is all that decides how a node starts. An empty text means that there is no such finding.
type BootEvidence struct {
	BootSettings
	BootDirectory
	BootCluster
}

// BootSettings is what the operator has asked for.
type BootSettings struct {
	// Token says that the machine has a join token, and OwnCA that it names the CA of the stored node.
	Token, OwnCA, Reset bool
	// Shared says that the settings are those of all hosts, so they do not tell which one is the first.
	Shared bool
	// Create is set by `varve cluster create`, and Confirmed by `varve log confirm-backup`.
	Create, Confirmed bool
	// TakeLater says that `varve log confirm-backup` has named the revision of [BootCluster.Ahead].
	TakeLater bool
	// Registry says that an orchestrator knows which machines have the log, and Invited that one has named a cluster.
	Registry, Invited bool
	// Archive says that there is one, and that it may have a log.
	Archive bool
	// OtherName says which name in the settings differs from the stored one.
	OtherName string
}

// BootDirectory describes the state directory as it is once its lost files are rebuilt.
type BootDirectory struct {
	Path string
	// Unwritable says why nothing can be stored, and what to do.
	Unwritable string
	// Known says that it is known whose directory this is. If not, Older says what shows an earlier cluster, and what to do.
	Known bool
	Older string
	// Misplaced says that the machine was a node whose state is not in this directory, and what to do.
	Misplaced string
	// Nested is a folder in it that has a log.
	Nested string
	// NoState says that the node has had a log, of which nothing can be read. Revision is the last one otherwise.
	NoState  bool
	Revision uint64
	// Enforced is the revision that was in force before the boot, if other nodes can send it again.
	Enforced uint64
	// Joined says that the node stays in its cluster, also as the only voter. Others may lead without it.
	Voter, Joined bool
	Others        []string
	// Decided says that an earlier start has stored its decision, and was interrupted.
	Decided bool
	// Copy is a backup or the like, from which no node has continued (ADR 93). Copied is a copy of a whole directory.
	Copy, Copied bool
	// LostRaft says which of Raft's files cannot be read or repaired.
	LostRaft string
	// Certificate and CAKey say that the node has these. HadCA says that its log shows a CA, although both are lost.
	Certificate, CAKey, HadCA bool
	// Missing says who remembers revisions that the log lacks.
	Missing string
	// Consequence says whose access changes if the node continues alone.
	Consequence string
}

// BootCluster is what other machines have said.
type BootCluster struct {
	// Leader says that a leader has proved a quorum without this node.
	Leader bool
	// Running are other voters that answer, and OtherCA the nodes that show a certificate of another CA.
	Running, OtherCA []string
	// Twin is the address of another machine that runs as this node.
	Twin string
	// Removed says that the running node was told of its removal. RemovedBy is a node that tells the stopped one.
	Removed   bool
	RemovedBy string
	// Refused says why the machine could not join with its token.
	Refused string
	// Changed says that the orchestrator has given the node a place in an epoch.
	Changed bool
	// Gone says that the orchestrator has proved that no other machine has the log.
	Gone bool
	// Overtaken says that a leader may have written to the archive since the node took its copy there.
	Overtaken bool
	// Ahead is a node whose log has later events, and Silent are the nodes that cannot be asked whether theirs has.
	Ahead  BootAhead
	Silent []string
}

// BootAhead describes a node whose log is longer than this node's. Node is empty if there is none.
type BootAhead struct {
	Node     string
	Revision uint64
	// MayVote says that root on that node is an admin anyway. Any other node could have forged the events.
	MayVote bool
	// Failed says why its events could not be copied.
	Failed string
}

// BootStep is what a node does next.
type BootStep int

// The steps. After the first six, the node decides again.
const (
	Wait            BootStep = iota
	AwaitOperator            // wait, but an operator may confirm that the node continues alone
	AskOrchestrator          // whether to join or to begin
	ReadArchive
	DropCopy   // of the archive
	TakeEvents // from the node that is ahead
	Refuse     // the agent ends
	Create
	Continue
	AwaitMissing // open the log, but do not vote until the missing events have come, or an operator confirms
	Join
	Rejoin // get a new certificate, and stay the same node
	Enter  // the epoch of the orchestrator
	Fetch  // what the node has lost from the voters
	CatchUp
	EpochDue // continue as a voter, and the cluster begins an epoch
	Recover
)

// Action returns the word with which users know a step.
func (s BootStep) Action() string {
	switch s {
	case Create:
		return "create"
	case Continue, EpochDue:
		return "continue"
	case Join, Enter:
		return "join"
	case Rejoin, Fetch, CatchUp, TakeEvents:
		return "catch up"
	case Recover:
		return "recover"
	default:
		return "wait"
	}
}

// BootDecision is a step with its reason. If somebody has to act, the reason says how.
type BootDecision struct {
	Step   BootStep
	Reason string
}

func (s BootStep) because(format string, args ...any) BootDecision {
	return BootDecision{s, fmt.Sprintf(format, args...)}
}

const tokenLine = "start the agent with the line that `varve token create` prints on a node of the cluster"

// DecideBoot says how a node starts.
func DecideBoot(e *BootEvidence) BootDecision {
	switch {
	case e.Unwritable != "" && (e.Known || e.Older != ""):
		return Wait.because("%s", e.Unwritable)
	case e.Changed:
		return Enter.because("Kubernetes has named another epoch of the cluster")
	case !e.Known || e.Removed:
		return e.newNode()
	case e.Misplaced != "":
		return Wait.because("%s", e.Misplaced)
	case e.leaves() && e.Refused == "":
		return Join.because("the machine has a token, and is a cluster of its own or was told to reset")
	case e.leaves() && !e.OwnCA && len(e.Others) == 0:
		return e.refused()
	case e.OtherName != "":
		return Refuse.because("%s", e.OtherName)
	case e.Twin != "":
		return Wait.because("this machine is a duplicate: its node still runs on another machine, at %s. Stop its agent there, or this one. "+
			"To make this machine a new node, give it an empty state directory and another name", e.Twin)
	case e.Decided:
		return Continue.because("an earlier start has decided, and was interrupted")
	case !e.Voter:
		return e.worker()
	case e.Unfit() != "":
		return e.unfitVoter()
	case e.Copied && e.Leader:
		return CatchUp.because("the state directory was copied, and its cluster still runs")
	case e.Copied:
		return e.copiedVoter()
	}
	return e.asItWas()
}

// copiedVoter decides for a voter whose whole directory was copied. Other voters would give it their later events through Raft.
func (e *BootEvidence) copiedVoter() BootDecision {
	const why = "the state directory was copied"
	onlyVoter := len(e.Others) == 0 && !e.Registry
	switch {
	case onlyVoter && e.takesEvents():
		return e.take(why)
	case onlyVoter && e.mayLackEvents() && !e.Confirmed:
		return e.awaitOperator(why, e.laterEvents())
	}
	return EpochDue.because("%s, so the cluster begins an epoch", why)
}

// mayLackEvents reports whether a new epoch could make other nodes drop events.
func (e *BootEvidence) mayLackEvents() bool { return e.Ahead.Node != "" || len(e.Silent) > 0 }

// takesEvents reports whether the node copies the later events of another one.
func (e *BootEvidence) takesEvents() bool {
	available := e.Ahead.Node != "" && e.Ahead.Failed == ""
	unasked := e.Ahead.MayVote && len(e.Others) == 0
	return available && (unasked || e.TakeLater)
}

func (e *BootEvidence) take(why string) BootDecision {
	return TakeEvents.because("%s, and node %s has the events up to revision %d", why, e.Ahead.Node, e.Ahead.Revision)
}

// leaves reports whether a node uses its token to become a new node. Other tokens were only left in the settings.
func (e *BootEvidence) leaves() bool {
	if !e.Token || e.Copy || (e.Shared && e.OwnCA) {
		return false
	}
	if len(e.Others) > 0 {
		return e.Reset && !e.OwnCA // its cluster has got a new CA in a recovery
	}
	return !e.Joined
}

func (e *BootEvidence) refused() BootDecision {
	if e.Shared {
		return Wait.because("the machine cannot join its cluster yet, and tries again: %s", e.Refused)
	}
	return Refuse.because("%s", e.Refused)
}

func (e *BootEvidence) newNode() BootDecision {
	first := e.Gone || (e.Create && !e.Removed && !e.Registry)
	switch {
	case first:
	case e.Registry:
		return AskOrchestrator.because("the machine is no node yet; Kubernetes knows whether it joins a cluster or begins one")
	case e.Refused != "" && e.Misplaced != "":
		return Wait.because("%s%s", e.Misplaced, e.refusal())
	case e.Refused != "":
		return e.refused()
	case e.Token || e.Invited:
		return Join.because("the machine is no node yet, and has a token")
	case e.Removed:
		return Wait.because("the cluster has removed this node; %s", tokenLine)
	case e.Shared && e.Misplaced != "":
		return Wait.because("%s", e.Misplaced)
	case e.Shared:
		return Wait.because("this machine is no node yet, and has no policies. " +
			"If its cluster exists, set `token` to one that `varve token create` prints there, " +
			"and restart the agent. For a new cluster, run `varve cluster create` on one host only")
	}
	switch {
	case e.Archive:
		return ReadArchive.because("the machine has no state, so it continues the log of the archive, or creates a cluster if there is none")
	case e.Nested != "": // `cp -a COPY DIR` makes such a folder if DIR exists
		return Refuse.because("state-dir: %s has no log, but its folder %s has one; to restore that, move the folder's content up into %[1]s; "+
			"to start a new cluster without policies, move the folder away", e.Path, e.Nested)
	case e.Older != "" && !e.Gone: // with an orchestrator, the policies come again
		return Wait.because("no state can be read, and a new cluster would allow everything. Restore a backup, or %s. %s", tokenLine, e.Older)
	case e.Misplaced != "" && !first:
		return Wait.because("%s", e.Misplaced)
	}
	return Create.because("nothing shows an earlier cluster")
}

func (e *BootEvidence) worker() BootDecision {
	const lost = "the node's certificate, node.pem, is lost"
	switch {
	case e.Certificate && e.NoState:
		return Fetch.because("no state can be read in %s, so the node takes that of its voters", e.Path)
	case e.Certificate:
		return e.asItWas()
	case e.Registry:
		return AskOrchestrator.because(lost)
	case e.Token && e.Refused == "":
		return Rejoin.because(lost)
	}
	return Wait.because("%s; %s, and the node keeps its containers%s", lost, tokenLine, e.refusal())
}

func (e *BootEvidence) asItWas() BootDecision {
	if e.Missing != "" {
		return AwaitMissing.because("the log is not the newest of this node: %s. "+
			"The node waits for these events, or for `varve log confirm-backup`",
			e.Missing)
	}
	if e.Revision < e.Enforced {
		return Fetch.because("%s", BootBehind(e.Path, e.Revision, e.Enforced))
	}
	return Continue.because("the state directory has the node's log")
}

// BootBehind is the reason of a node that has lost the end of its history.
func BootBehind(dir string, has, had uint64) string {
	return fmt.Sprintf("no state can be read after revision %d, but revision %d was in force. "+
		"Older policies hold until a voter has sent the lost events. "+
		"To start without them, delete %s/tables-*.digests, and restart the agent", has, had, dir)
}

// Unfit says why a voter must not start Raft with its files, or returns "".
func (d *BootDirectory) Unfit() string {
	switch {
	case d.Copy:
		return fmt.Sprintf("the state directory %s is a copy that ends at revision %d", d.Path, d.Revision)
	case d.LostRaft != "":
		return "a file of Raft is lost (" + d.LostRaft + ")"
	case !d.CAKey && d.hadCA():
		return "the key of the cluster's CA, authority.pem, is lost or damaged"
	}
	return ""
}

// hadCA is false for a new cluster, and for the log of a release without certificates.
func (d *BootDirectory) hadCA() bool { return d.Certificate || d.HadCA || len(d.Others) > 0 }

// unfitVoter lets the node catch up if its cluster has a leader. It leads only if no other voter is left.
func (e *BootEvidence) unfitVoter() BootDecision {
	why := e.Unfit()
	uncontested := len(e.Others)+len(e.OtherCA) == 0 && e.Missing == "" && e.Refused == ""
	mayLead := e.Copy || e.CAKey
	alone := uncontested && mayLead && e.Ahead.Node == ""
	mayUseToken := e.Token && !e.Gone && e.Refused == ""
	copyNeedsKeys := e.Copy && (e.Reset || !e.CAKey)
	needsCertificate := !e.Certificate || copyNeedsKeys || len(e.OtherCA) > 0
	switch {
	case e.Registry && !e.Gone && e.Copy:
		return AskOrchestrator.because("%s", why)
	case mayUseToken && needsCertificate:
		return Rejoin.because("%s, and the machine has a token", why)
	case e.Leader:
		return CatchUp.because("%s, and its cluster still runs", why)
	case e.Gone && !e.NoState:
		return Recover.because("%s, and no other machine has the log", why)
	case e.Overtaken:
		return DropCopy.because("another node may have continued the archive")
	case e.Registry:
		return AskOrchestrator.because("%s", why)
	case e.RemovedBy != "":
		return Wait.because("%s, and the node waits: node %s says that the cluster has removed this node. To join it again, add --reset and %s",
			why, e.RemovedBy, tokenLine)
	case e.NoState:
		return Wait.because("no state can be read: %s. "+
			"The node catches up as soon as other voters have a leader. If there are none, stop the agent, "+
			"move %s away, and restore a backup%s", why, e.Path, e.refusal())
	case e.takesEvents():
		return e.take(why)
	case (alone && !e.mayLackEvents()) || e.Confirmed:
		return Recover.because("%s, and no other voter is left", why)
	}
	return e.awaitOperator(why, e.obstacles())
}

func (e *BootEvidence) awaitOperator(why string, obstacles []string) BootDecision {
	const waits = "%s, and the node waits: %s. What the kernel enforces stays in force. " +
		"If no other voter is left, confirm that on one node only: varve log confirm-backup %d%s"
	if e.Ahead.Node == "" || e.Ahead.Failed != "" {
		return AwaitOperator.because(waits, why, strings.Join(obstacles, ". "), e.Revision, "")
	}
	choice := fmt.Sprintf(" takes the later events of node %s. Give %d instead to drop them", e.Ahead.Node, e.Revision)
	return AwaitOperator.because(waits, why, strings.Join(obstacles, ". "), e.Ahead.Revision, choice)
}

// laterEvents says which nodes have events that this one lacks, or may have some.
func (e *BootEvidence) laterEvents() (all []string) {
	switch a := e.Ahead; {
	case a.Failed != "":
		all = append(all, fmt.Sprintf("node %s has events up to revision %d, which a confirmation drops, because they cannot be copied: %s",
			a.Node, a.Revision, a.Failed))
	case a.Node != "" && a.MayVote:
		all = append(all, fmt.Sprintf("node %s has events up to revision %d", a.Node, a.Revision))
	case a.Node != "":
		all = append(all, fmt.Sprintf("node %s has events up to revision %d. It never votes, so root there could have forged them; "+
			"`varve log read --from %d` on that node shows them", a.Node, a.Revision, e.Revision+1))
	}
	if len(e.Silent) > 0 {
		all = append(all, "these nodes cannot be asked, and a confirmation drops the later events that only they have: "+
			phrase.List(e.Silent, maxNames))
	}
	return all
}

// maxNames is how many nodes a reason lists.
const maxNames = 10

// obstacles says why an unfit voter may not lead alone, and what to do.
func (e *BootEvidence) obstacles() (all []string) {
	add := func(format string, findings ...string) {
		if list := strings.Join(findings, ", "); list != "" {
			all = append(all, fmt.Sprintf(format, list))
		}
	}
	const rejoin = "start the agent with the line that `varve token create --voter` prints on a node of the cluster; " +
		"the node then catches up, and keeps its containers"
	add("it is not the newest of this node: %s", e.Missing)
	switch {
	case len(e.OtherCA) > 0:
		add("these nodes run with another CA than the copy has: %s. If their cluster has rotated its CA, "+rejoin, e.OtherCA...)
	case len(e.Others) == 0 && !e.CAKey && !e.Copy:
		add("put keys/authority.pem of a backup into %s, and it continues. A confirmation makes a new CA instead", e.Path)
	case !e.CAKey && !e.Copy && e.LostRaft == "":
		add("copy authority.pem from another voter, or wait until these have a leader: %s", e.Others...)
	case !e.Certificate:
		add("its cluster may continue with other voters: %s. The copy has no keys to ask them. If the cluster still runs, "+rejoin, e.Others...)
	default:
		add("its cluster may continue with other voters: %s. If the cluster still runs, this node catches up as soon as it has a leader",
			e.Others...)
	}
	all = append(all, e.laterEvents()...)
	add("The node could not join with its token: %s", e.Refused)
	add("These voters run without a leader, and `varve cluster recover` on one of them would lose less: %s", e.Running...)
	add("If this node continues alone, %s", e.Consequence)
	return all
}

func (e *BootEvidence) refusal() string {
	if e.Refused == "" {
		return ""
	}
	return ". The node could not join with its token: " + e.Refused
}
