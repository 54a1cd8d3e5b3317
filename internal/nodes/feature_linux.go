package nodes

import (
	"context"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// Agent registers the settings of a cluster's members, the guard of their port, and their checks.
func (Feature) Agent() node.Hooks {
	a := new(agent)
	return node.Hooks{
		Settings: a.addSettings,
		Check:    checkSettings,
		Steps:    node.Steps{Fill: a.fill, Host: hostParts, Member: memberParts},
		Recorder: node.Steps{Member: logChecks},
	}
}

// agent has the feature's own settings and state.
type agent struct {
	nodeIPs, labels []string
	voter           bool
}

func hostParts(n *node.Agent) []component.Component {
	guard := NewPortGuard(PortGuardConfig{
		Kernel: n.Kernel, Now: time.Now, Node: n.Node, Port: n.Port, Number: n.ClusterPort, Credentials: n.Credentials,
	})
	n.Provide(guard)
	n.Local = append(n.Local, CheckOwner)
	return []component.Component{guard, NewClockWatcher(n.Logger), nodeMark(n)}
}

func memberParts(n *node.Agent) []component.Component {
	n.Use[*PortGuard]().SetMisses(func() bool { return lacksLeader(n) || missesNode(n) })
	return append([]component.Component{
		component.If(n.Worker && n.Orchestrator != nil, WorkerStatus(n.Node, n.VoterLabel(), n.Log.View)),
		component.If(!n.Votes, component.Status("voters", func(context.Context) (string, error) { return CheckVoters(n.Source.Health()) })),
	}, logChecks(n)...)
}

// lacksLeader reports whether a node with others hears no leader.
func lacksLeader(n *node.Agent) bool {
	if n.Reporter.Err() == nil {
		return false
	}
	for other := range n.Log.View().Nodes() {
		if other.Name != n.Node && !other.Left {
			return true
		}
	}
	return false
}

// missesNode reports whether this node leads, and has not heard of another one for some seconds.
func missesNode(n *node.Agent) bool {
	return n.Members.Coordinator != nil && len(n.Members.Coordinator.Missing()) > 0
}

// nodeMark returns the part that notes on the root file system that the machine is a node.
func nodeMark(n *node.Agent) component.Component {
	stateDir, _ := filepath.Abs(n.StateDir) // without it, the mark only says less
	mark := Mark{
		Cluster: n.Cluster, Node: n.Node, ServerID: n.ID.ServerID,
		StateDir: stateDir, BPFRoot: filepath.Clean(n.BPFRoot), Machine: ThisMachine(),
	}
	folder := Marks(&n.Config)
	return component.If(folder != "", &MarkKeeper{Folder: folder, Mark: mark, View: n.Log.View})
}

// Marks returns the folder of the machine's mark, or "" if the agent has nothing to do with it. Only one agent of a
// machine can have the default pins, so that is its own one. With other pins, it needs OwnsMachine, or the mark must name
// them. In Kubernetes, a node gets its state back by itself.
func Marks(c *node.Config) MarkFolder {
	const folder = DefaultFolder
	root := filepath.Clean(c.BPFRoot)
	if c.Orchestrator != nil {
		return ""
	}
	if c.OwnsMachine || root == node.DefaultBPFRoot {
		return folder
	}
	m := folder.Read(ThisMachine())
	if m != nil && m.BPFRoot == root {
		return folder
	}
	return ""
}

// ExistingMark returns the folder in which the agent with these pins has noted that the machine is a node, and a
// function that removes it. The folder is "" if there is none.
func ExistingMark(bpfRoot string) (folder string, remove func() error) {
	marks := Marks(&node.Config{BPFRoot: bpfRoot})
	if marks == "" || !marks.Exists() {
		return "", nil
	}
	return string(marks), marks.Remove
}
