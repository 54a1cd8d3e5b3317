package projections

import (
	"flag"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/transcript"
)

var update = flag.Bool("update", false, "write what the transcripts in testdata give now; review the difference")

// TestTranscripts runs the scripts in testdata/transcripts. Each changes a small cluster
// and looks at node "one".
//
//	node NAME ADDRESS           a node joins
//	pod NODE APP ADDRESS        adds an endpoint with the label app=APP, and names it pod01, pod02 ...
//	policy                      adds the policies of the manifest in the next lines
//	delete NAME                 deletes the policies of this name
//	ask POD ADDRESS PORT        may POD open a TCP connection there?
//
// Each command except ask answers with the rows that were added to the BPF maps (+) or
// removed (-), and the reasons for each row.
func TestTranscripts(t *testing.T) {
	transcript.Run(t, *update, func(t *testing.T) transcript.Answer {
		c, rows := newCluster(t), map[string]string{}
		return func(words []string, input string) string { return c.answer(words, input, rows) }
	})
}

// answer runs a command. It compares the maps with rows, and updates rows.
func (c *cluster) answer(words []string, input string, rows map[string]string) string {
	c.t.Helper()
	switch words[0] {
	case "node":
		c.addNode(words[1], false, words[2:]...)
	case "pod":
		c.addPod(words[1], words[2], words[3])
	case "policy":
		c.apply(input)
	case "delete":
		c.next()
		c.policies = slices.DeleteFunc(c.policies, func(p *fsm.Policy) bool { return p.Policy.Ref.Name == words[1] })
	case "ask":
		return c.verdict(words[1], words[2], words[3])
	default:
		c.t.Fatalf("unknown command %q", words)
	}
	before := map[string]string{}
	for row, cause := range rows {
		before[row] = cause
	}
	clear(rows)
	c.build().describe(rows)
	var changed []string
	for row, cause := range rows {
		if _, had := before[row]; !had {
			changed = append(changed, fmt.Sprintf("+ %s\n      %s", row, cause))
		}
	}
	for row := range before {
		if _, has := rows[row]; !has {
			changed = append(changed, "- "+row)
		}
	}
	slices.SortFunc(changed, func(a, b string) int { return strings.Compare(a[2:], b[2:]) })
	return strings.Join(append([]string{fmt.Sprintf("revision %d", c.rev)}, changed...), "\n")
}

// implied has the labels of every selector and endpoint here, without the label app.
var implied = regexp.MustCompile(`,k8s:io[^,: ]*(=| in \()default\)?|k8s:|any:`)

// describe adds the rows for addresses and policies, each with the reasons for it.
func (t *Tables) describe(rows map[string]string) {
	for row := range t.IPCache.All() {
		addr, bits := netip.AddrFrom16(row.Key.Addr), int(row.Key.PrefixLen)
		if addr.Is4In6() && bits >= 96 {
			addr, bits = addr.Unmap(), bits-96
		}
		rows[fmt.Sprintf("ipcache  %s/%d is %s", addr, bits, t.PeerName(row.Value.Peer))] = because(row.Cause)
	}
	for row := range t.Policy.All() {
		k, verdict, ports := row.Key, "allow", "every port"
		if row.Value.Verdict == abi.VerdictDeny {
			verdict = "deny"
		}
		if k.Protocol != 0 {
			ports = fmt.Sprintf("protocol %d, port %d/%d", k.Protocol, be.Uint16(k.PortBE[:]), k.PortBits)
		}
		text := fmt.Sprintf("policy   %s: %s %s, %s", t.Names[k.Table], verdict, t.nameOf(k.Class), ports)
		rows[implied.ReplaceAllString(text, "")] = because(row.Cause)
	}
}

func (t *Tables) nameOf(class uint64) string {
	if name := t.Names[class]; name != "" {
		return name
	}
	if class == abi.ClassAny {
		return "everybody"
	}
	return t.PeerName(class)
}

// because returns the reasons for a row or a verdict as text.
func because(c Cause) string {
	var from []string
	for _, r := range c.Rules {
		from = append(from, r.String())
	}
	for _, r := range c.Events {
		from = append(from, fmt.Sprintf("revision %d", r))
	}
	if len(from) == 0 {
		return "every node has it"
	}
	return "because of " + strings.Join(from, ", ")
}

func (c *cluster) verdict(pod, to, port string) string {
	c.t.Helper()
	i := slices.IndexFunc(c.endpoints, func(e *fsm.Endpoint) bool { return e.Ref.Name == pod })
	var number uint16
	if _, err := fmt.Sscan(port, &number); i < 0 || err != nil {
		c.t.Fatalf("ask %s %s: %v", pod, port, err)
	}
	tables, addr := c.build(), netip.MustParseAddr(to)
	var out []string
	say := func(direction string, a Answer) {
		verdict, why := "allow", "not isolated"
		if a.Verdict == abi.VerdictDeny {
			verdict, why = "deny", "default deny"
		}
		if a.Row != nil {
			why = because(a.Row.Cause)
		}
		out = append(out, fmt.Sprintf("%s %s: %s", direction, verdict, why))
	}
	from := c.endpoints[i]
	say("egress", ask(c.t, tables, from, abi.Egress, tables.PeerOf(addr), 6, number))
	if i := slices.IndexFunc(c.endpoints, func(e *fsm.Endpoint) bool { return e.IPv4 == addr }); i >= 0 {
		say("ingress", ask(c.t, tables, c.endpoints[i], abi.Ingress, tables.PeerOf(from.IPv4), 6, number))
	}
	return strings.Join(out, "\n")
}
