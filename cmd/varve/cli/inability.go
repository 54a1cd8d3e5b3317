package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// inability says why some commands do not take --at, and what to do instead. Every other command takes it, and a test
// holds that. The server of an archive says itself which calls it cannot answer for --log.
type inability struct {
	// noAt is the reason with the remedy.
	noAt string
	// noLog is the same for --log, if the commands call no API and must not ignore the flag.
	noLog string
	// commands are separated by commas. A group stands for all its commands.
	commands string
}

const (
	actsHere      = "this command works only at the machine on which it runs, as it is now; leave the flag out"
	sendsPackets  = "this command sends packets through the running cluster; `varve audit why` answers about the past"
	onlyInKernels = "the log does not have what packets write into the kernel; " +
		"`varve observe --since TIME --until TIME` shows recorded connections"
)

var inabilities = []inability{
	{
		noAt: "this command changes the cluster, and the past cannot change; leave the flag out",
		commands: "certificate create, certificate renew, certificate revoke, token create, " +
			"token revoke, encrypt rotate, namespace apply, cluster rotate-ca, cluster retire-ca, " +
			"cluster corrections enable, clustermesh connect, clustermesh disconnect, " +
			"clustermesh export, clustermesh invite, node add-range, node hand-over, node remove, " +
			"endpoint add, endpoint adopt, endpoint config, endpoint delete, endpoint label, endpoint release, policy apply, policy delete, " +
			"service apply, service delete, service export, service spread, " +
			"service edge delete, log append, log append note, log confirm-backup, log revert, " +
			"cluster upgrade finish, apply, undo, guard, assertion delete, policy try",
	},
	{
		noAt:  actsHere,
		noLog: actsHere,
		commands: "agent, recorder, dns-proxy, cni, cleanup, doctor, demo, " +
			"demo cluster, demo clustermesh, cluster create, cluster recover, kubernetes",
	},
	{
		noAt:     sendsPackets,
		noLog:    sendsPackets,
		commands: "connectivity",
	},
	{
		noAt:     "this command compares the cluster with the running agent; `varve node list --at` shows earlier versions",
		commands: "cluster upgrade",
	},
	{
		noAt:     "this command does not read the state; leave the flag out",
		commands: "completion, context, help, man, migrate, monitoring, policy test, version",
	},
	{
		noAt:     "this command covers a period; give --since and --until",
		commands: "audit outages, audit replay, audit verify, log export, log read, observe, policy suggest",
	},
	{
		noAt:     "this command shows entries up to now; give --since, or use `varve observe --since TIME --until TIME`",
		commands: "fqdn log, http log",
	},
	{
		noAt:     "this command covers a period that ends now; give --since for its beginning",
		commands: "policy unused",
	},
	{
		noAt:     "this command describes the present; leave the flag out",
		commands: "policy adopt",
	},
	{
		noAt:     "this command reads the log up to its end; `varve log read` and `varve log export` take --until",
		commands: "log backup, log follow, log tail, log verify",
	},
	{
		noAt:     "this command takes revisions and times as its arguments; write them there",
		commands: "audit at, audit diff",
	},
	{
		noAt:     "a snapshot has one revision; `varve snapshot save --at` chooses it",
		commands: "snapshot inspect",
	},
	{
		noAt:     "a node signs only its newest revision; `varve audit at` shows the digests of an earlier one",
		commands: "log head",
	},
	{
		noAt:     "this command checks whether a policy can be applied now; `varve policy diff --at` compares manifests with an earlier state",
		commands: "policy validate, diff",
	},
	{
		noAt:     "the log does not have the health of a node; `varve audit at` shows an earlier state and its tables",
		commands: "status, bugtool",
	},
	{
		noAt:     "another cluster needs today's certificate and addresses; `varve node list --at` shows earlier addresses",
		commands: "clustermesh describe",
	},
	{
		noAt:     "the log does not have BGP sessions; `varve bgp routes --at` shows the routes of that moment",
		commands: "bgp peers",
	},
	{
		noAt:     onlyInKernels,
		commands: "bpf ct, bpf metrics, bpf nat, monitor",
	},
	{
		noAt:     "the web UI has a timeline; choose the moment there",
		commands: "ui, ui link",
	},
	{
		noAt:     "the web UI has a timeline; choose the moment there",
		noLog:    "this command shows its own record; use `varve ui --log`",
		commands: "ui demo",
	},
}

// commandName returns the path of a command without the program, such as "audit replay".
func commandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().CommandPath()+" ")
}

// inabilityOf returns the entry for a command or for its nearest group, or the zero value.
func inabilityOf(cmd *cobra.Command) inability {
	for ; cmd.HasParent(); cmd = cmd.Parent() {
		name := ", " + commandName(cmd) + ", "
		for _, x := range inabilities {
			if strings.Contains(", "+x.commands+", ", name) {
				return x
			}
		}
	}
	return inability{}
}

// explainNoAt returns why a command does not take --at, if err is about that. Otherwise it returns nil.
func explainNoAt(cmd *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if why := inabilityOf(cmd).noAt; ok && unknown.GetSpecifiedName() == "at" && why != "" {
		return fmt.Errorf("--at: %s", why)
	}
	return nil
}

// commandsThatVerify are those that read all of a cluster's archive, with its signed heads.
var commandsThatVerify = []string{"log verify", "audit verify"}

// commandsOfTheLog are those for which the flow record of a state directory is not opened.
var commandsOfTheLog = []string{"audit why", "audit bisect", "audit diff", "audit at", "log verify"}

// commandsWithFlows are those for which the flows in a cluster's archive are downloaded.
var commandsWithFlows = []string{
	"observe", "ui", "audit outages", "audit reach", "audit replay", "policy suggest", "policy unused", "policy diff", "diff", "migrate check",
	"policy adopt",
}

// commandsOfOneNode are those whose answer depends on the node that gives it. With several servers, they say which one
// that is, and stay there. A group stands for all its commands.
var commandsOfOneNode = []string{
	"audit at", "audit diff", "audit provenance", "audit verify", "bgp", "bpf", "bugtool", "encrypt status", "fqdn", "http",
	"log backup", "log head", "log verify", "monitor", "observe", "status", "ui link",
}

// isOfOneNode reports whether commandsOfOneNode has a command, or it has got --this-node.
func isOfOneNode(cmd *cobra.Command) bool {
	if cmd.Flags().Changed("this-node") {
		return true
	}
	return cmd.HasParent() && (slices.Contains(commandsOfOneNode, commandName(cmd)) || isOfOneNode(cmd.Parent()))
}
