package proxy

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/fanout"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/internal/x/fanin"
	"github.com/varve-net/varve/log"
)

// The code in requestlog*.go reads the proxies' logs of HTTP requests and DNS queries. It adds what the proxies do not know:
// workloads, and endpoints on other nodes.

// RequestLogReader reads the logs of this node's proxies.
type RequestLogReader struct {
	Node  string
	Log   states.Source
	Past  *past.Past
	Flows *flows.Store // nil: flows are not recorded
	Proxy *DNSClient
}

// Read sends the log of this node's proxy. The proxy knows only the endpoints of its node. So this function adds
// the names of the others, and filters by them.
func (rd *RequestLogReader) Read(ctx context.Context, q *varvev1.ReadRequestsRequest, send func(*varvev1.HTTPRequest) error) error {
	if rd.Proxy.HTTP == nil {
		return ErrNoProxy
	}
	names := &addressNames{RequestLogReader: rd, beganNS: time.Now().UnixNano(), created: map[log.Revision]int64{}}
	read := func(ctx context.Context, q *varvev1.ReadRequestsRequest, send func(*varvev1.HTTPRequest) error) error {
		err := fanin.Relay(ctx, varvev1connect.NewHTTPServiceClient(rd.Proxy.HTTP, "http://"+DNSHost).ReadRequests,
			q, func(r *varvev1.HTTPRequest) error {
				if r.From == "" {
					r.From = names.at(ctx, r.Client, r.TimeUnixNs)
				}
				if r.To == "" {
					r.To = names.at(ctx, r.Server, r.TimeUnixNs)
				}
				return send(r)
			})
		return rd.proxyError(err)
	}
	view := rd.Log.View()
	wanted := workload.Lookup(view, q.Endpoint)
	e, ok := view.Endpoint(wanted.Ref)
	isLocalEndpoint := ok && !wanted.IsWorkload && e.Node == rd.Node
	if q.Endpoint == "" || isLocalEndpoint {
		return read(ctx, q, send)
	}
	return tail(ctx, q.Last, q.Follow, send, func(ctx context.Context, part fanin.Part, send func(*varvev1.HTTPRequest) error) error {
		all := RequestLogPart(q, part)
		all.Endpoint, all.Last = "", 0
		return read(ctx, all, func(r *varvev1.HTTPRequest) error {
			if !wanted.Matches(r.From) && !wanted.Matches(r.To) {
				return nil
			}
			return send(r)
		})
	})
}

// proxyError names the proxy if it does not answer.
func (rd *RequestLogReader) proxyError(err error) error {
	if connect.CodeOf(err) == connect.CodeUnavailable {
		return connect.NewError(connect.CodeUnavailable,
			fmt.Errorf("the DNS proxy does not answer on %s: %s", rd.Proxy.Socket, fanout.Problem(err)))
	}
	return err
}

// tail sends the last entries that read gives, or all if last is 0. With follow, it then sends new ones.
func tail[T RequestLogEntry](
	ctx context.Context, last uint32, follow bool, send func(T) error, read func(context.Context, fanin.Part, func(T) error) error,
) error {
	m := fanin.Merge[T]{
		Sources: func() []fanin.Source[T] { return []fanin.Source[T]{{Read: read}} },
		Span:    EntrySpan[T], Last: int(last), Follow: follow, Send: send,
		State: func(_ string, err error) error { return err },
		Live:  func() error { return nil },
	}
	return m.Run(ctx)
}

// addressNames finds the endpoint that had an address at some time. It is fastest if the times ascend.
type addressNames struct {
	*RequestLogReader
	beganNS int64                  // of the call; later entries are read as they happen
	created map[log.Revision]int64 // times of the events that created endpoints
	// holders has, for the hour that begins at hourNS, who had each address according to the flow record.
	hourNS  int64
	holders map[netip.Addr][]addressHolder
}

// addressHolder is an endpoint, and when it was seen with an address.
type addressHolder struct {
	name            string
	firstNS, lastNS int64
}

// at returns the name for "ADDRESS:PORT", or "". It never names an endpoint that got the address later.
func (n *addressNames) at(ctx context.Context, address string, timeNS int64) string {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return ""
	}
	e, ok := n.Log.View().EndpointAt(a.Addr().Unmap())
	if ok && (timeNS >= n.beganNS || n.createdAt(ctx, e) <= timeNS) {
		return e.Ref.String()
	}
	if n.Flows == nil || timeNS >= n.beganNS {
		return ""
	}
	if hourNS := timeNS - timeNS%int64(time.Hour); hourNS != n.hourNS {
		n.load(ctx, hourNS)
	}
	// The record has the time of the answer, and the log that of the request.
	name, nearest := "", int64(time.Minute)
	for _, h := range n.holders[a.Addr().Unmap()] {
		if distance := max(0, h.firstNS-timeNS, timeNS-h.lastNS); distance < nearest {
			name, nearest = h.name, distance
		}
	}
	return name
}

// createdAt returns when an endpoint was created, or 0 if the history no longer has that event.
func (n *addressNames) createdAt(ctx context.Context, e *fsm.Endpoint) int64 {
	timeNS, ok := n.created[e.Created]
	if !ok {
		if r, err := n.Past.Record(ctx, e.Created); err == nil {
			timeNS = r.TimeNS
		}
		n.created[e.Created] = timeNS
	}
	return timeNS
}

func (n *addressNames) load(ctx context.Context, hourNS int64) {
	n.hourNS, n.holders = hourNS, map[netip.Addr][]addressHolder{}
	note := func(a netip.Addr, name string, f *flows.Flow) {
		all := n.holders[a]
		if last := len(all) - 1; last >= 0 && all[last].name == name {
			all[last].lastNS = max(all[last].lastNS, f.LastNS)
		} else if name != "" || last >= 0 {
			n.holders[a] = append(all, addressHolder{name, f.FirstNS, f.LastNS})
		}
	}
	// If the record cannot be read, the log shows addresses, and the check of the record says why.
	_ = n.Flows.Read(ctx, hourNS, hourNS+int64(time.Hour+time.Minute), func(f *flows.Flow) error { // only for names
		note(f.Src, f.SrcName, f)
		note(f.Dst, f.DstName, f)
		return nil
	}, nil)
}

// RequestLogEntry is a request or a question in the log of a proxy.
type RequestLogEntry interface{ GetTimeUnixNs() int64 }

// EntrySpan returns the time of an entry, for a fanin.Merge.
func EntrySpan[T RequestLogEntry](e T) (firstNS, lastNS int64) {
	return e.GetTimeUnixNs(), e.GetTimeUnixNs()
}

// RequestLogPart returns the request for a part of a log of requests.
func RequestLogPart(asked *varvev1.ReadRequestsRequest, part fanin.Part) *varvev1.ReadRequestsRequest {
	q := proto.CloneOf(asked)
	q.Follow = part.Follow
	if part.AfterNS != 0 {
		q.SinceUnixNs, q.Last = part.AfterNS+1, 0
	}
	return q
}
