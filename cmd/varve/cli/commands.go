package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/internal/access/accesscmd"
	"github.com/varve-net/varve/internal/access/contextcmd"
	"github.com/varve-net/varve/internal/audit/auditcmd"
	"github.com/varve-net/varve/internal/bgp/bgpcmd"
	"github.com/varve-net/varve/internal/bugtool/bugtoolcmd"
	"github.com/varve-net/varve/internal/clustermesh/meshcmd"
	"github.com/varve-net/varve/internal/connectivity/connectivitycmd"
	"github.com/varve-net/varve/internal/encryption/encryptcmd"
	"github.com/varve-net/varve/internal/endpoint/endpointcmd"
	"github.com/varve-net/varve/internal/events/logcmd"
	"github.com/varve-net/varve/internal/flows/flowcmd"
	"github.com/varve-net/varve/internal/gitops/objectcmd"
	"github.com/varve-net/varve/internal/ipam/ipamcmd"
	"github.com/varve-net/varve/internal/kit/cli/connection"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/migrate/migratecmd"
	"github.com/varve-net/varve/internal/monitoring/monitoringcmd"
	"github.com/varve-net/varve/internal/nodes/clustercmd"
	"github.com/varve-net/varve/internal/policies/policycmd"
	"github.com/varve-net/varve/internal/reconcile/bpfcmd"
	"github.com/varve-net/varve/internal/replay/replaycmd"
	"github.com/varve-net/varve/internal/service/servicecmd"
	"github.com/varve-net/varve/internal/status/statuscmd"
	"github.com/varve-net/varve/internal/ui/uicmd"
	"github.com/varve-net/varve/internal/upgrades/upgradecmd"
)

// addCommands adds all commands to the root, each in its section of the help text.
func addCommands(root *cobra.Command, conn *connection.Connection, out *output.Printer, m machine) {
	section := func(id, title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: title})
		for _, c := range commands {
			c.GroupID = id
			root.AddCommand(c)
		}
	}
	section("uses", "The four uses of the log (append, audit, follow, restore):",
		logcmd.Log(conn, out),
		auditcmd.Audit(conn, out, replaycmd.Replay(conn, out)),
		logcmd.Snapshot(conn, out),
	)
	section("run", "Run:",
		m.recorder, m.agent, m.dnsProxy, m.demo, m.doctor, m.cni, m.cleanup,
		statuscmd.Status(conn, out),
		connectivitycmd.Connectivity(out),
	)
	section("cluster", "Many machines:",
		clustercmd.Cluster(conn, out, m.create, m.recover,
			ipamcmd.Pools(conn, out), upgradecmd.Upgrade(conn, out), upgradecmd.Corrections(conn, out)),
		clustercmd.Node(conn, out),
		encryptcmd.Encrypt(conn, out),
		meshcmd.ClusterMesh(conn, out),
		accesscmd.Token(conn, out),
		accesscmd.Certificate(conn, out),
	)
	section("folder", "A folder of manifests:",
		objectcmd.Apply(conn, out),
		policycmd.Diff(conn, out),
		objectcmd.Get(conn, out),
	)
	section("change", "Connect and protect:",
		endpointcmd.Endpoint(conn, out),
		endpointcmd.Namespace(conn, out),
		policycmd.Policy(conn, out, m.newKernelEngine),
		servicecmd.Service(conn, out),
	)
	section("look", "Look inside:",
		endpointcmd.Identity(conn, out),
		bpfcmd.BPF(conn, out),
		bgpcmd.BGP(conn, out),
		flowcmd.Monitor(conn, out),
		flowcmd.Observe(conn, out),
		flowcmd.FQDN(conn, out),
		flowcmd.HTTP(conn, out),
		uicmd.UI(conn, out),
		bugtoolcmd.Bugtool(conn, out, m.writeFindings),
		monitoringcmd.Monitoring(out),
	)
	section("other", "Other:",
		contextcmd.Context(conn, out),
		migratecmd.Migrate(conn, out),
		statuscmd.Version(out),
		m.kubernetes,
		manCommand(),
	)
	root.SetHelpCommandGroupID("other")
	root.SetCompletionCommandGroupID("other")
}

// synonyms are names of commands that mean the same. A command with one of them gets the others as aliases.
var synonyms = [][]string{{"delete", "remove", "rm"}, {"get", "show"}, {"list", "ls"}}

func addSynonyms(cmd *cobra.Command) {
	for _, names := range synonyms {
		if i := slices.Index(names, cmd.Name()); i >= 0 {
			cmd.Aliases = slices.Concat(names[:i], names[i+1:])
		}
	}
}
