package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/output"
)

// commandLine begins each command at the end of a check's message.
const commandLine = "\n    "

const (
	remedyForDisk = "check the free space and the errors of the state directory's disk; `varve doctor` looks at it"
	remedyForHost = "run `varve doctor`, which names what is wrong on this machine"
	remedyForPath = "find the nodes with `varve status --verbose`; allow UDP 8472, TCP 4747 and ping between them, and check the MTU"
	remedyForRaft = "see with `varve cluster status` whether the cluster has a leader, and start the voters that are down"
	remedyForMaps = "find the map with `varve status -o wide`, and raise its size with the agent's flag --bpf-map-max"
	// remedyForOthers is for the checks that remedies lacks.
	remedyForOthers = "correct what the message names; the agent's log and `varve doctor` tell more"
)

// remedies has the next step for a failed check whose message names no command.
var remedies = map[string]string{
	"appends":     remedyForDisk,
	"backends":    remedyForRaft,
	"bgp":         "see the sessions with `varve bgp peers`, and compare them with the routers' settings",
	"border":      remedyForHost,
	"catch-up":    remedyForRaft,
	"clock":       "synchronize the clocks of all nodes, for example with NTP",
	"clustermesh": "find the cluster with `varve clustermesh status`, and check that its nodes can be reached",
	"drift":       "stop the program that changes varve's objects; `varve status --verify` shows what still differs",
	"encryption":  "compare the nodes' keys with `varve encrypt status`",
	"facts":       remedyForRaft,
	"flows":       remedyForDisk,
	"history":     "find the damaged part with `varve log verify`, and restore it from a voter, the archive or a backup",
	"kernel":      "repeat `varve status --verify`; if the maps still differ, stop the program that writes to them",
	"log":         remedyForDisk,
	"machine":     remedyForHost,
	"maps":        remedyForMaps,
	"nodes":       remedyForPath,
	"past":        "find the node with the other history: `varve log verify`",
	"quorum":      remedyForRaft,
	"raft":        remedyForRaft,
	"tunnel":      remedyForPath,
	"voters":      remedyForRaft,
}

func failures(checks []*varvev1.Check) []*varvev1.Check {
	return slices.DeleteFunc(slices.Clone(checks), (*varvev1.Check).GetOk)
}

// showFailures prints each failed check with its remedy. It uses no table, which would break the lines of a command.
func showFailures(out *output.Printer, s *varvev1.StatusResponse) {
	for _, c := range failures(s.Checks) {
		message, commands, hasCommands := strings.Cut(c.Message, commandLine)
		fmt.Fprintf(out.Stdout, "%s %s: %s\n", c.Name, out.Colors.Bad.Sprint("FAILED"), message)
		switch {
		case hasCommands:
			fmt.Fprintf(out.Stdout, "  Commands for %s, as root on node %s:%s%s\n", c.Name, s.Node, commandLine, commands)
		case !strings.Contains(message, "`"):
			fmt.Fprintf(out.Stdout, "  Remedy: %s\n", cmp.Or(remedies[c.Name], remedyForOthers))
		}
		fmt.Fprintln(out.Stdout)
	}
}
