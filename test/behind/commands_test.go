package behind

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// need is what a call needs to give its answer.
type need int

const (
	// leader: the call ends with exit code 3, and says that it has no leader.
	leader need = iota
	// voter is leader, but a worker names the voters at once.
	voter
	// nothing: the call succeeds.
	nothing
	// ownRefusal: the node refuses the call because of its own facts.
	ownRefusal
)

// call is a call of a command at a node that is behind. Words in capitals stand for the values in staleCluster.values.
type call struct {
	command, args string
	needs         need
}

// calls has each command that writes. The names say what the node believes: it has the objects that are called "old",
// and lacks those that are called "new". The cluster has it the other way round.
var calls = []call{
	{"apply", "OLD-POLICY", leader},
	{"apply", "NEW-POLICY --prune", leader},
	{"apply", "NEW-POLICY --dry-run", nothing},
	{"policy apply", "OLD-POLICY", leader},
	{"policy apply", "OLD-POLICY OLD-POLICY", leader},
	{"policy apply", "NEW-POLICY", leader},
	{"policy try", "NEW-POLICY", leader},
	{"policy apply", "OLD-POLICY NEW-POLICY --dry-run", nothing},
	{"policy delete", "new", leader},
	{"policy delete", "new --ignore-not-found", leader},
	{"policy delete", "np/default/new --ignore-not-found", leader},
	{"policy delete", "-f NEW-POLICY --ignore-not-found", leader},
	{"policy delete", "new --request-id again", leader},
	{"service apply", "OLD-SERVICE", leader},
	{"service apply", "NEW-SERVICE --dry-run", nothing},
	{"service delete", "new --ignore-not-found", leader},
	{"service edge delete", "pool/new --ignore-not-found", leader},
	{"service export", "old", leader},
	{"service export", "new", leader},
	{"service spread", "", leader},
	{"namespace apply", "old", leader},
	{"assertion delete", "new", leader},

	{"token create", "", voter},
	{"token revoke", "NEW-TOKEN", leader},
	{"certificate create", "other -o -", voter},
	{"certificate renew", "old -o -", leader},
	{"certificate revoke", "new", leader},
	{"node remove", "new", leader},
	{"node add-range", "n1", leader},
	{"cluster pools", "", nothing},
	{"cluster pools", "--ipv6-mask-size 80", leader},
	{"cluster corrections enable", "l7-without-isolation", leader},
	{"cluster rotate-ca", "", voter},
	{"cluster retire-ca", "", leader},
	{"cluster upgrade finish", "", leader},
	{"encrypt rotate", "", leader},
	{"clustermesh invite", "", voter},
	{"clustermesh connect", "-f DESCRIPTION --as other", voter},
	{"clustermesh export", "new --all", leader},
	{"clustermesh disconnect", "new", leader},

	{"log append", "NOTE", leader},
	{"log append note", "--stream deploy --json 1", leader},
	{"log revert", "NEW-REVISION", leader},
	{"undo", "NEW-REVISION --yes", leader},
	{"log confirm-backup", "1", ownRefusal},
	{"snapshot restore", "SNAPSHOT", leader},
	{"snapshot restore", "SNAPSHOT --all", leader},
	{"snapshot restore", "--at now", leader},
	{"snapshot restore", "SNAPSHOT --dry-run", nothing},
	{"snapshot restore", "--at now --dry-run", nothing},

	// The endpoints of other nodes
	{"endpoint add", "old --netns NETNS", leader},
	{"endpoint adopt", "old --netns NETNS", leader},
	{"endpoint label", "new a=b", leader},
	{"endpoint config", "new PolicyAuditMode=Enabled", leader},
	{"endpoint config", "old", nothing},
	{"endpoint delete", "old", leader},
	{"endpoint delete", "new", leader},
	{"endpoint release", "old", leader},
	{"endpoint release", "new", leader},

	// The node's own facts, in this order
	{"endpoint add", "OWN --netns NETNS --labels app=web", nothing},
	{"endpoint label", "OWN app=db", nothing},
	{"endpoint config", "OWN PolicyAuditMode=Enabled", nothing},
	{"endpoint delete", "OWN", nothing},
	{"endpoint delete", "OWN --ignore-not-found", nothing},
	{"endpoint adopt", "OWN --netns CONNECTED --labels app=web", nothing},
	{"endpoint release", "OWN", nothing},
	{"node hand-over", "", nothing},
}

// groups are the commands that only have subcommands.
const groups = `assertion, audit, bgp, bpf, bpf backends, bpf class, bpf ct, bpf endpoint, bpf fqdn, bpf frontends, bpf ipcache,
	bpf l2_addresses, bpf lb, bpf metrics, bpf nat, bpf policy, bpf short_ipv6, bpf snat_nodes, bpf source_ranges, bpf tunnels,
	certificate, cluster, clustermesh, completion, context, encrypt, endpoint,
	fqdn, fqdn cache, http, identity, log, migrate, monitoring, namespace, node, policy, service, service edge, snapshot, token,
	connectivity`

// readers are the commands that ask an agent, and change nothing in the cluster.
const readers = `audit at, audit bisect, audit diff, audit outages, audit provenance, audit reach, audit replay, audit verify,
	audit why, assertion check, bgp peers, bgp routes,
	bpf backends list, bpf class list, bpf ct list, bpf endpoint list, bpf fqdn list, bpf frontends list,
	bpf ipcache list, bpf l2_addresses list,
	bpf lb list, bpf metrics list, bpf nat list, bpf policy list, bpf short_ipv6 list, bpf snat_nodes list,
	bpf source_ranges list, bpf tunnels list, bugtool, certificate list, cluster corrections,
	cluster upgrade, diff, get, guard,
	cluster status, clustermesh describe, clustermesh status, doctor, encrypt status, endpoint get, endpoint list, fqdn cache list, fqdn log,
	http log, identity list, log backup, log export, log follow, log head, log read, log tail, log verify, monitor, namespace list, node list,
	observe, policy diff, policy get, policy list, policy suggest, policy unused, policy validate, policy verdict, service edge list,
	policy adopt, service exports, service get, service list, snapshot save, status, token list, ui, ui link`

// local are the commands that need no node of this cluster, or only the files, processes and kernel of their machine.
const local = `agent, recorder, cleanup, cluster create, cluster recover, cni, completion bash,
	completion fish, completion powershell, completion zsh,
	context add, context delete, context list, context show, context use, demo, demo cluster, demo clustermesh, dns-proxy, migrate check,
	monitoring install, monitoring manifests, policy test, snapshot inspect, ui demo, version,
	connectivity test`

func TestEveryCommandIsClassified(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), binary, "man", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	pages, err := os.ReadDir(dir) // one for each command
	if err != nil {
		t.Fatal(err)
	}
	names := strings.Split(strings.Join([]string{"", groups, readers, local}, ","), ",")
	for _, c := range calls {
		names = append(names, c.command)
	}
	var classified []string
	for _, name := range names {
		page := strings.Join(strings.Fields("varve "+name), "-") + ".1"
		if !slices.ContainsFunc(pages, func(p os.DirEntry) bool { return p.Name() == page }) {
			t.Errorf("%q is no command", strings.TrimSpace(name))
		}
		classified = append(classified, page)
	}
	for _, p := range pages {
		if !slices.Contains(classified, p.Name()) {
			t.Errorf("%s: add the command to calls if it writes, or else to groups, readers or local", strings.TrimSuffix(p.Name(), ".1"))
		}
	}
}
