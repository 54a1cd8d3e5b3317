//go:build apiserver

package linux

import (
	"errors"
	"os"
	"regexp"
	"testing"

	"golang.org/x/sys/unix"
)

// trial is a step with what both clusters have made of it.
type trial struct {
	*conversation
	step
	linux, varve seen
	afterLoss    bool // Linux has lost a datagram of the conversation
	afterPause   bool // the line has been silent for a minute
}

// Ways in which varve can be worse.
const (
	fails       = "it fails"
	hangs       = "it hangs"
	otherServer = "another server gets it"
	otherPeer   = "the peer is not the one that was dialled"
	otherSource = "the server sees another source address"
	otherPort   = "the server sees another source port"
	portReused  = "a source port is used again during TIME_WAIT"
)

func (t trial) own() line { return t.lines[t.line] }

// difference returns in what way varve is worse than Linux, or "". It may work where Linux does not, and it may show a
// client in the cluster by its own address where Linux hides it.
func (t trial) difference() string {
	linux, varve := t.linux, t.varve
	switch {
	case linux.err != nil:
		translated := t.own().way != direct && !t.udp && t.act == asks
		if translated && t.change == backendDies && varve.hangs() {
			return hangs
		}
	case linux.stranger.IsValid(): // Linux has forgotten the flow, and an unconnected socket takes anything
	case t.hasLostItsAddress(): // with IPv6, Linux goes on if kube-proxy happens to masquerade it
	case errors.Is(varve.err, errNotOpen): // an earlier step has failed
	case varve.err != nil:
		return fails
	case t.udp && t.own().way == floatingHostPort && linux.server < varve.server: // conntrack keeps the former owner's pod
	case linux.server != varve.server:
		return otherServer
	case varve.stranger.IsValid():
		return otherPeer
	case varve.reused > linux.reused:
		return portReused
	case linux.source.IsValid():
		return t.sourceDifference()
	}
	return ""
}

// hasLostItsAddress reports whether a socket was connected to its own node's floating address, and so has that source.
func (t trial) hasLostItsAddress() bool {
	l := t.own()
	wasLocal := l.from == place{node, 1} && l.way == floatingNodePort && t.change == serviceComes
	return t.udp && !l.unconnected && wasLocal
}

func (t trial) sourceDifference() string {
	from, port := t.own().from, t.bound(t.own()).Port()
	linux, varve := t.linux.source, t.varve.source
	ownOnLinux, ownOnVarve := from.has(linux.Addr(), t.family), from.has(varve.Addr(), t.family)
	leaves := from.isPod() && t.servers[t.linux.server].node == 0
	lostAddress, leakedAddress := ownOnLinux && !ownOnVarve, leaves && ownOnVarve && !ownOnLinux
	if lostAddress || leakedAddress {
		return otherSource
	}
	isRandom := !ownOnLinux && t.own().way != direct && t.own().way != clusterIP // kube-proxy's choice may be the same port
	lostPort := linux.Port() == port && varve.Port() != port && !isRandom
	lostPrivilege := linux.Port() < 1024 && varve.Port() >= 1024
	hasRival := len(t.lines) > 1 || t.afterLoss // a late datagram is a flow, too. Of two flows, either may keep the port
	if lostPrivilege || (lostPort && !hasRival) {
		return otherPort
	}
	return ""
}

// known says which differences each row of the manual's table stands for.
var known = map[string]func(t trial, difference string) bool{
	"long-datagram": func(t trial, difference string) bool {
		betweenPods := t.own().from.isPod() && t.servers[t.linux.server].isPod()
		forwarded := t.own().from.node == 0 && t.own().way != direct
		tunnelled := forwarded || (!t.mode.native && !betweenPods)
		isLong := t.udp && t.bytes > 1400
		return difference == fails && isLong && tunnelled
	},
	"loopback-source": func(t trial, difference string) bool {
		return difference == fails && t.own().source == onLoopback && errors.Is(t.varve.err, unix.EINVAL)
	},
	"shared-port": func(t trial, difference string) bool {
		second := t.lines[len(t.lines)-1]
		oneClient := len(t.lines) > 1 && second.from == t.lines[0].from
		sharesPort := oneClient && (second.shared || second.source != anyPort)
		atNode := second.from.role == node || t.servers[0].role == node || t.servers[1].role == node
		collides := difference == otherPeer || errors.Is(t.varve.err, unix.EADDRNOTAVAIL)
		clashes := atNode && collides
		isReply := t.udp && t.act == tells && difference == fails
		isLate := isReply && t.line == 1 && t.afterPause
		return sharesPort && (isLate || clashes)
	},
	// No conversation has a second router, or replaces a pod while the log is away.
	"unknown-router": func(trial, string) bool { return false },
	"stale-backend":  func(trial, string) bool { return false },
	"high-port": func(t trial, difference string) bool {
		isHighTCP := !t.udp && t.own().source == highPort
		return difference == otherPort && isHighTCP && t.mode.bpfMasquerade
	},
}

const manual = "../../docs/networking/linux.md"

// readTable returns the names of the rows in the manual.
func readTable(t *testing.T) (rows []string) {
	text, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z-]+)` \\|").FindAllStringSubmatch(string(text), -1) {
		if known[row[1]] == nil {
			t.Fatalf("%s has the row %s, which this test does not know", manual, row[1])
		}
		rows = append(rows, row[1])
	}
	return rows
}
