//go:build apiserver

package linux

import (
	"math/rand/v2"
	"slices"
	"time"
)

// generator makes one conversation, which depends only on the seed and on its number.
type generator struct {
	*conversation
	random  *rand.Rand
	longest time.Duration // of the pauses together
}

func generate(seed uint64, id int, modes []mode, longest time.Duration) *conversation {
	g := &generator{&conversation{id: id, mode: modes[id%len(modes)]}, rand.New(rand.NewPCG(seed, uint64(id))), longest}
	g.udp, g.family = g.oneIn(2), pick[family](g, 0, 1)
	g.servers = [2]place{g.anyServer(), g.anyServer()}
	g.change = pick(g, nothing, nothing, nothing, backendLeaves, backendLeaves, backendDies,
		portMoves, serviceGoes, serviceComes, addressMoves, nodeDies)
	n := g.anyNode()
	special := map[change][2]place{
		backendDies:  {{mortal, n}, {heir, n}},
		addressMoves: {{web, 1}, {web, 2}},
		nodeDies:     {{mortal, dyingNode}, {heir, joiningNode}},
	}
	if g.passesHostPort() {
		g.servers = special[g.change]
	}
	if g.udp && g.change == serviceGoes { // kube-proxy goes on translating such a flow
		g.change = portMoves
	}
	g.lines = []line{g.anyLine(g.anyClient())}
	switch {
	case g.udp:
		g.datagrams()
	case g.change == nothing && g.oneIn(5):
		g.manyConnections()
	default:
		g.connections()
	}
	return g.conversation
}

func pick[T any](g *generator, among ...T) T { return among[g.random.IntN(len(among))] }

func (g *generator) oneIn(n int) bool { return g.random.IntN(n) == 0 }

func (g *generator) anyNode() int { return pick(g, 1, 2) }

func (g *generator) anyServer() place {
	return pick(g, place{web, 1}, place{web, 2}, place{web, g.anyNode()}, place{node, g.anyNode()}, place{outside, 0})
}

func (g *generator) anyClient() place {
	from := place{pick(g, client, client, client, web, node, node, outside, outside, deaf), g.anyNode()}
	if from.role == outside || from.role == deaf {
		from.node = 0
	}
	return from
}

func (g *generator) anyLine(from place) line {
	l := line{from: from, unconnected: g.udp && g.oneIn(2)}
	l.source = pick(g, anyPort, anyPort, fixedPort, fixedPort, highPort, privileged, ownAddress)
	ways := []way{direct, nodePort1, nodePort2, external, floatingNodePort}
	if g.change == addressMoves || g.change == nodeDies {
		ways = append(ways, floatingHostPort, floatingHostPort, floatingHostPort, floatingHostPort)
	}
	if from.node != 0 {
		ways = append(ways, clusterIP, clusterIP)
	}
	if g.servers[0].isPod() {
		ways = append(ways, hostPort)
	}
	besideServer := g.servers[0].isPod() && from == place{node, g.servers[0].node}
	if besideServer && g.family == 0 {
		ways = append(ways, localPort, localPort)
	}
	l.way = pick(g, ways...)
	lacksHighPort := l.source == highPort && !from.isPod()
	lacksLowPort := l.source == privileged && g.id >= privilegedBlock
	if lacksHighPort || lacksLowPort {
		l.source = fixedPort
	}
	if l.way == localPort && g.oneIn(2) {
		l.source = onLoopback
	}
	return l
}

func (g *generator) do(line int, acts ...act) {
	for _, a := range acts {
		s := step{act: a, line: line}
		switch {
		case a == insists:
			s.bytes = serialBytes
		case a != asks && a != tells:
		case g.udp:
			s.bytes = pick(g, serialBytes, serialBytes, 500, 1200, 1440, 4000)
		default:
			s.bytes = pick(g, serialBytes, 1440, 100_000)
		}
		g.steps = append(g.steps, s)
	}
}

// mayPause adds a pause that ends well before or after each lifetime of Linux: 10, 30, 60 and 120 s.
func (g *generator) mayPause() {
	fitting := slices.DeleteFunc([]int{0, 3, 13, 45, 75, 100, 135, 180}, func(s int) bool { return float64(s) > g.longest.Seconds() })
	pause := time.Duration(pick(g, fitting...)) * time.Second
	g.longest -= pause
	g.steps = append(g.steps, step{act: pauses, pause: pause})
}

// mayAddRival adds a line that competes with the first one for its source port.
func (g *generator) mayAddRival() {
	first := g.lines[0]
	if first.source == onLoopback || g.oneIn(2) {
		return
	}
	second := g.anyLine(first.from)
	second.source, second.unconnected, second.shared = first.source, first.unconnected, first.unconnected
	switch {
	case first.from.isPod() && g.oneIn(2):
		second = first
		second.from.role = rival
	case second.way == first.way || (g.udp && !second.shared):
		return
	}
	g.lines = append(g.lines, second)
	g.do(1, opens, asks)
}

func (g *generator) datagrams() {
	first := g.lines[0]
	g.do(0, opens, asks)
	g.mayAddRival()
	for i := range g.lines {
		g.do(i, tells)
	}
	atPodsNode := first.way == hostPort || first.way == nodePort1 || first.way == nodePort2
	if first.from.node == 0 && first.unconnected && atPodsNode {
		g.do(0, rivalCalls)
	}
	g.do(0, awaitsChange)
	for i := range g.lines {
		g.do(i, insists, tells)
	}
	for range 2 {
		g.mayPause()
		line := g.random.IntN(len(g.lines))
		if g.oneIn(2) {
			g.do(line, tells) // perhaps too late
		}
		g.do(line, asks, tells)
	}
}

func (g *generator) connections() {
	g.do(0, opens, pick(g, asks, tells))
	g.mayAddRival()
	g.do(0, tells, awaitsChange)
	for i := range g.lines {
		g.do(i, asks, tells)
	}
	speaker := pick(g, asks, tells)
	if g.oneIn(2) {
		g.do(0, map[act]act{asks: serverShuts, tells: clientShuts}[speaker])
	}
	g.mayPause()
	g.do(0, speaker, pick(g, serverCloses, serverCloses, clientCloses, clientResets))
	g.mayPause()
	g.do(0, opens, asks, tells)
}

// manyConnections lets two clients take turns, while the server has the closed connections of the other in TIME_WAIT.
func (g *generator) manyConnections() {
	first := g.anyLine(pick(g, place{outside, 0}, place{client, g.anyNode()}))
	first.source = anyPort
	second := first
	second.from.role = map[role]role{outside: deaf, client: rival}[first.from.role]
	g.lines = []line{first, second}
	g.do(0, awaitsChange, bursts)
	g.steps = append(g.steps, step{act: pauses, pause: 13 * time.Second})
	g.do(1, bursts)
}
