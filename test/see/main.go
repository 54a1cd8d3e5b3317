// Command see writes the state directory of an invented node in a large cluster, with a flow record of a
// week. It is for trying and measuring the web page:
//
//	go run ./test/see /tmp/large && varve --log /tmp/large ui
package main

import (
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/policy"
)

const cluster, node = "large", "one"

// markup is the path of a request from team-00/web to team-00/db. The page must show it as text.
const markup = "/<img src=x>"

var names = []string{
	"web", "db", "api", "auth", "cache", "billing", "cart", "admin", "feed", "hooks", "jobs", "mail", "media", "proxy", "queue", "search", "stats", "store", "sync", "users",
}

// ports are those of the workloads, in turn.
var ports = []uint16{8080, 5432, 8443, 9000, 6379}

type shape struct {
	size              int // workloads in each namespace; at most len(names)
	namespaces, lines int
	span, every       time.Duration
	busy              bool // add the changes and flows of outage.go
	volume            bool // add the transfers of volume.go
}

func main() {
	s := shape{size: len(names)}
	flag.IntVar(&s.namespaces, "namespaces", 25, "number of namespaces, with 20 workloads each")
	flag.IntVar(&s.lines, "lines", 10_000, "number of different connections between workloads")
	flag.DurationVar(&s.span, "span", 7*24*time.Hour, "length of the record")
	flag.DurationVar(&s.every, "every", 2*time.Minute, "time between two blocks of the record; each connection is in every tenth block")
	flag.BoolVar(&s.busy, "busy", false, "add many changes, a large outage, and traffic with the outside")
	flag.BoolVar(&s.volume, "volume", false, "add the bytes of the connections")
	flag.Parse()
	if flag.NArg() != 1 {
		flag.Usage()
		os.Exit(2)
	}
	if err := s.write(flag.Arg(0)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func (s shape) write(dir string) error {
	now := time.Now()
	broken := now.Add(-40 * time.Minute)
	h, err := history.Open(filepath.Join(dir, "log", "history"), 0, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	w := &logWriter{history: h, state: fsm.New(cluster)}
	s.writeLog(w, now.Add(-s.span), broken)
	if err := errors.Join(w.err, h.Close()); err != nil {
		return err
	}
	return s.writeFlows(filepath.Join(dir, "flows"), w, now, broken)
}

func (s shape) pod(i int) (namespace, name string, addr netip.Addr) {
	return fmt.Sprintf("team-%02d", i/s.size), names[i%s.size] + "-0", netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)})
}

// writeLog writes events for all workloads, and two changes of a policy that blocks connections to
// team-03/db.
func (s shape) writeLog(w *logWriter, from, broken time.Time) {
	join := &eventpb.NodeJoined{Name: node, EndpointCidrs: []string{"10.1.0.0/16"}}
	w.fact(from, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: join}})
	for i := range s.namespaces * s.size {
		namespace, name, addr := s.pod(i)
		w.endpoint(from, namespace, name, addr)
	}
	const db = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db, namespace: team-03},
  spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [{fromEndpoints: [{matchLabels: {app: web%s}}]}]}}`
	w.policy(from.Add(time.Minute), "anna", fmt.Sprintf(db, ""))
	w.policy(broken, "anna", fmt.Sprintf(db, `, tier: "core"`))
	if s.busy {
		s.writeBusyLog(w, broken)
	}
}

type line struct{ from, to int }

func (s shape) writeFlows(dir string, w *logWriter, now, broken time.Time) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	random := rand.New(rand.NewPCG(1, 1))
	pods := s.namespaces * s.size
	lines := []line{{3 * s.size, 3*s.size + 1}} // team-03/web to team-03/db
	for len(lines) < s.lines {
		l := line{random.IntN(pods), random.IntN(pods)}
		if random.IntN(10) < 7 { // most connections are within a namespace
			l.to = l.from/s.size*s.size + random.IntN(s.size)
		}
		if l.from != l.to && l.to != lines[0].to { // the policy of team-03/db allows no other client
			lines = append(lines, l)
		}
	}
	var file *os.File
	var out *flows.Writer
	blocks := 0
	for at := now.Add(-s.span); at.Before(now); at = at.Add(s.every) {
		if blocks%500 == 0 {
			if file != nil {
				if err := file.Close(); err != nil {
					return err
				}
			}
			var err error
			if file, err = os.Create(filepath.Join(dir, flows.FileName(at.UnixNano()))); err != nil {
				return err
			}
			out = flows.NewWriter(file)
		}
		var seen []flows.Flow
		for i, l := range lines {
			if i > 0 && (i+blocks)%10 != 0 {
				continue
			}
			seen = append(seen, s.flow(l, at, i == 0 && !at.Before(broken), uint64(1+random.IntN(1+i%300))))
		}
		request := s.flow(line{0, 1}, at, false, 1)
		request.Request = flows.Request{Protocol: "http/1.1", Method: "GET", Path: markup, Host: "db", Status: 404}
		seen = append(seen, request)
		if s.busy {
			seen = s.busyFlows(seen, at, at.Sub(broken))
		}
		if s.volume {
			seen = withVolume(seen)
		}
		for i := range seen {
			seen[i].FirstRevision, seen[i].LastRevision = w.revisionAt(seen[i].FirstNS), w.revisionAt(seen[i].LastNS)
		}
		if err := out.Write(at.UnixNano(), at.Add(s.every).UnixNano(), seen); err != nil {
			return err
		}
		blocks++
	}
	return file.Close()
}

func (s shape) flow(l line, at time.Time, dropped bool, count uint64) flows.Flow {
	fromNS, from, src := s.pod(l.from)
	toNS, to, dst := s.pod(l.to)
	f := flows.Flow{
		Key: flows.Key{
			Src: src, Dst: dst, SrcName: fromNS + "/" + from, DstName: toNS + "/" + to, SrcIdentity: uint32(256 + l.from), DstIdentity: uint32(256 + l.to),
			Protocol: policy.ProtoTCP, Port: ports[l.to%s.size%len(ports)], Verdict: flows.Forwarded, Direction: abi.Ingress,
		},
		FirstNS: at.UnixNano(), LastNS: at.UnixNano() + int64(time.Second), Count: count,
	}
	if dropped {
		f.Verdict, f.Reason = flows.Dropped, abi.PolicyDefaultDeny
	}
	return f
}
