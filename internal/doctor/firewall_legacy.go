package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// LegacyChains returns the input chains of iptables-legacy. It fails if there are some, and the command is not installed.
func LegacyChains(ctx context.Context) (chains []FirewallChain, err error) {
	for _, family := range []string{"ip", "ip6"} {
		// Without this look, the command would make the kernel create the table.
		names, err := os.ReadFile("/proc/thread-self/net/" + family + "_tables_names")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return chains, err
		}
		if !slices.Contains(strings.Fields(string(names)), "filter") {
			continue
		}
		tool := family + "tables-legacy"
		out, err := exec.CommandContext(ctx, tool+"-save", "-t", "filter").Output()
		if errors.Is(err, exec.ErrNotFound) {
			return chains, fmt.Errorf("the kernel has a table of %s, and only that command lists its rules: %w", tool, err)
		}
		if err != nil {
			return chains, fmt.Errorf("%s-save: %w", tool, err)
		}
		rules := map[string][][]string{}
		for line := range strings.Lines(string(out)) {
			if words := word.FindAllString(line, -1); len(words) > 2 && words[0] == "-A" {
				rules[words[1]] = append(rules[words[1]], words[2:])
			}
		}
		c := FirewallChain{
			Name: "chain INPUT of " + tool, ipv4: family == "ip", ipv6: family == "ip6", start: "INPUT", tool: tool,
			accepts: strings.Contains(string(out), ":INPUT ACCEPT"),
			steps: func(chain string, p FirewallPacket) (steps []step, _ error) {
				for _, words := range rules[chain] {
					steps = append(steps, legacyStep(words, p))
				}
				return steps, nil
			},
		}
		if rules["ufw-before-input"] != nil || rules["ufw6-before-input"] != nil {
			c.tool = "ufw"
		}
		chains = append(chains, c)
	}
	return chains, nil
}

var word = regexp.MustCompile(`"(\\.|[^"\\])*"|\S+`)

// targets are the targets of iptables that end a chain. Any other is taken for a chain, which is empty if it is none.
var targets = map[string]action{
	"ACCEPT": accept, "NFQUEUE": accept, "QUEUE": accept, "SYNPROXY": accept, "DROP": drop, "REJECT": drop, "RETURN": leave,
}

// legacyStep reads a rule as iptables-save prints it.
func legacyStep(words []string, p FirewallPacket) step {
	if slices.ContainsFunc(words, func(w string) bool { return strings.HasPrefix(w, `"varve:`) }) {
		return step{applies: is(p.Index < 0), action: accept} // the agent's rule for packets to its proxies
	}
	s := step{applies: yes}
	for i := 0; i+1 < len(words); i++ {
		holds, value := maybe, words[i+1]
		switch words[i] {
		case "-j", "-g":
			s.action, s.target = targets[value], value
			if s.action == next {
				s.action = map[string]action{"-j": jump, "-g": goTo}[words[i]]
			}
			return s
		case "!":
			continue
		case "-m", "--comment":
			holds = yes
		case "-p":
			holds = is(map[string]uint8{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP}[value] == p.Protocol)
		case "-i":
			prefix, wild := strings.CutSuffix(value, "+")
			holds = is(value == p.Interface || (wild && strings.HasPrefix(p.Interface, prefix)))
		case "--state", "--ctstate":
			holds = is(slices.Contains(strings.Split(value, ","), "NEW"))
		case "--dport", "--dports":
			holds = is(slices.ContainsFunc(strings.Split(value, ","), func(ports string) bool {
				ends := strings.Split(ports, ":")
				first, _ := strconv.Atoi(ends[0])          // iptables-save prints numbers
				last, _ := strconv.Atoi(ends[len(ends)-1]) // as for first
				return first <= int(p.Port) && int(p.Port) <= last
			}))
		}
		s.applies = min(s.applies, holds.invertedIf(i > 0 && words[i-1] == "!"))
		if holds != maybe {
			i++
		}
	}
	return s
}
