// Package bugtool writes an archive for support: the agent's status, its tables, the newest events and flows
// (as files that varve can read without an agent), and the machine's network settings. The archive has no
// keys, tokens or certificates, and no value that an HTTP rule asks of a header or a query.
package bugtool

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/x/pbjson"
)

// Files of the archive that varve can read without an agent.
const (
	logFile   = "log.varve"
	flowsFile = "flows/00000000000000000001.flows"
)

// partTimeout is how long one file may take. A command that hangs may be the very problem that the archive is
// for, so it must not stop the rest.
const partTimeout = 30 * time.Second

// maxPart is the largest size of one file, since it is built in memory. What is longer is cut off.
const maxPart = 256 << 20

// Options choose what the archive has.
type Options struct {
	Events uint64        // how many of the newest events
	Flows  time.Duration // how far back the flows go
	Now    time.Time
	Maps   map[string]*varvev1.DumpRequest // the requests that read the BPF maps, by the name of the map
	// Doctor writes the findings of `varve doctor` as JSON; nil: the archive does not have them.
	Doctor func(context.Context, io.Writer) error
}

// part is one file of the archive.
type part struct {
	name string
	make func(context.Context, io.Writer) error
}

// Write writes an archive. It returns the names of the files that could not be made; errors.txt in the
// archive says why.
func Write(ctx context.Context, w io.Writer, c *api.Client, opts Options) (missing []string, err error) {
	dir := "varve-bugtool-" + opts.Now.UTC().Format("20060102-150405")
	packed := gzip.NewWriter(w)
	files := tar.NewWriter(packed)
	add := func(name string, data []byte) error {
		if err := files.WriteHeader(&tar.Header{Name: path.Join(dir, name), Mode: 0o640, Size: int64(len(data)), ModTime: opts.Now}); err != nil {
			return err
		}
		_, err := files.Write(data)
		return err
	}
	var problems strings.Builder
	masker := new(Masker)
	parts := append(fromAgent(c, opts, masker), fromMachine()...)
	if opts.Doctor != nil {
		parts = append(parts, part{"machine/doctor.json", opts.Doctor})
	}
	for _, p := range parts {
		var data bytes.Buffer
		ending, cancel := context.WithTimeout(ctx, partTimeout)
		err := p.make(ending, &limitedWriter{&data, maxPart})
		cancel()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			missing = append(missing, p.name)
			fmt.Fprintf(&problems, "%s: %v\n", p.name, err)
		}
		content := data.Bytes()
		if p.name != logFile && p.name != flowsFile {
			content = []byte(masker.Text(data.String()))
		}
		if len(content) > 0 {
			if err := add(p.name, content); err != nil {
				return nil, err
			}
		}
	}
	if problems.Len() > 0 {
		if err := add("errors.txt", []byte(masker.Text(problems.String()))); err != nil {
			return nil, err
		}
	}
	return missing, errors.Join(files.Close(), packed.Close())
}

// limitedWriter accepts a limited number of bytes, and then fails.
type limitedWriter struct {
	w    io.Writer
	left int
}

func (l *limitedWriter) Write(b []byte) (int, error) {
	if len(b) > l.left {
		return 0, errors.New("is too long, the end is missing")
	}
	l.left -= len(b)
	return l.w.Write(b)
}

// answerPart is a file with one answer of the agent, as JSON.
func answerPart[Q, A any](name string, call func(context.Context, *connect.Request[Q]) (*connect.Response[A], error), request *Q) part {
	return part{name, func(ctx context.Context, w io.Writer) error {
		answer, err := call(ctx, connect.NewRequest(request))
		if err != nil {
			return err
		}
		doc, err := pbjson.Marshal(any(answer.Msg).(proto.Message))
		if err != nil {
			return err
		}
		_, err = w.Write(append(doc, '\n'))
		return err
	}}
}

// fromAgent returns the files that are made from the agent's answers. Those with policies come first, so that the masker
// knows their values for all later files.
func fromAgent(c *api.Client, opts Options, masker *Masker) []part {
	listPolicies := func(ctx context.Context, req *connect.Request[varvev1.ListPoliciesRequest]) (*connect.Response[varvev1.ListPoliciesResponse], error) {
		resp, err := c.Policies.List(ctx, req)
		if err == nil {
			masker.Message(resp.Msg)
		}
		return resp, err
	}
	parts := []part{
		{logFile, func(ctx context.Context, w io.Writer) error {
			exported, err := collect(c.Log.Export(ctx, connect.NewRequest(&varvev1.ReadRequest{Tail: opts.Events})))
			if len(exported) == 0 {
				return err
			}
			return errors.Join(err, masker.Log(context.WithoutCancel(ctx), w, exported))
		}},
		answerPart("agent/policies.json", listPolicies, &varvev1.ListPoliciesRequest{}),
		answerPart("agent/status.json", c.Agent.Status, &varvev1.StatusRequest{Verify: true}),
		answerPart("agent/counters.json", c.Datapath.Counters, &varvev1.CountersRequest{}),
		answerPart("agent/cluster.json", c.Cluster.Status, &varvev1.ClusterStatusRequest{}),
		answerPart("agent/nodes.json", c.Nodes.List, &varvev1.ListNodesRequest{}),
		answerPart("agent/endpoints.json", c.Endpoints.List, &varvev1.ListEndpointsRequest{}),
		answerPart("agent/bgp-peers.json", c.BGP.ListPeers, &varvev1.ListBGPPeersRequest{}),
		answerPart("agent/bgp-routes.json", c.BGP.ListRoutes, &varvev1.ListBGPRoutesRequest{}),
		{flowsFile, func(ctx context.Context, w io.Writer) error {
			exported, err := collect(c.Flows.Export(ctx, connect.NewRequest(&varvev1.ExportFlowsRequest{Since: opts.Flows.String()})))
			return errors.Join(err, MaskFlows(context.WithoutCancel(ctx), w, exported))
		}},
	}
	for _, name := range slices.Sorted(maps.Keys(opts.Maps)) {
		parts = append(parts, answerPart("maps/"+name+".json", c.Datapath.Dump, opts.Maps[name]))
	}
	return parts
}

// collect returns what a stream has sent, also if it has failed later.
func collect(stream *connect.ServerStreamForClient[varvev1.ExportChunk], err error) ([]byte, error) {
	var data bytes.Buffer
	err = copyStream(&limitedWriter{&data, maxPart}, stream, err)
	return data.Bytes(), err
}

func copyStream(w io.Writer, stream *connect.ServerStreamForClient[varvev1.ExportChunk], err error) error {
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	for stream.Receive() {
		if _, err := w.Write(stream.Msg().Data); err != nil {
			return err
		}
	}
	return stream.Err()
}
