package blame

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

const filesService = `{apiVersion: v1, kind: Service, metadata: {name: NAME},
  spec: {type: NodePort, clusterIP: 10.96.0.NUMBER, selector: {app: files}, ports: [{port: 80, targetPort: 8080, nodePort: 300NUMBER}]}}`

// fileServer is a cluster whose first node has the backend of the Service "files". Clients enter at the second one.
type fileServer struct {
	*sharedCluster
	backend *testcluster.Container
}

const fileSize = 100_000

func newFileServer(t *testing.T, flags ...string) *fileServer {
	k := testcluster.NewKitOf(t, binary)
	k.Settings = testcluster.BusyMachine + "bpf-lb-sock: false\ndns-proxy: \"off\"\n"
	w := &fileServer{sharedCluster: &sharedCluster{Kit: k, n1: k.AddMachine("n1"), n2: k.AddMachine("n2"), outside: k.AddMachine("outside")}}
	k.Start(w.n1, flags...)
	k.Start(w.n2, append(k.Invitation(w.n1, "--worker"), flags...)...)
	w.backend = k.Connect(w.n1, "default/files-0", "files")
	k.Serve(k.Listen(w.backend.NS, "tcp4", ":8080"), func(to http.ResponseWriter, _ *http.Request) {
		_, _ = to.Write(make([]byte, fileSize)) // the client reports a short file
	})
	w.publish("files", "71")
	return w
}

func (w *fileServer) publish(name, number string) {
	w.Apply(w.n1, services, strings.NewReplacer("NAME", name, "NUMBER", number).Replace(filesService))
}

// awaitFlow tries a connection until a node has recorded a wanted flow.
func (w *fileServer) awaitFlow(at *testcluster.Machine, what string, try func(context.Context) error, wanted func(*varvev1.Flow) bool) {
	w.Helper()
	testwait.Until(w, what, func(ctx context.Context) error {
		tried := try(ctx)
		stream, err := at.Client.Flows.Observe(ctx, connect.NewRequest(&varvev1.ObserveRequest{Since: "-10m"}))
		if err != nil {
			return err
		}
		defer stream.Close()
		var others []*varvev1.Flow
		for stream.Receive() {
			f := stream.Msg().GetFlow()
			if f != nil && wanted(f) {
				return nil
			}
			others = append(others, f)
		}
		return fmt.Errorf("after %v, the flows are %v", tried, others)
	})
}

func (w *fileServer) fromOutside(nodePort uint16) func(context.Context) error {
	return func(ctx context.Context) error {
		return httpGet(ctx, w.outside.NS, netip.AddrPortFrom(w.n2.Addr, nodePort))
	}
}

func TestAFlowHasItsServiceAndItsBytes(t *testing.T) {
	t.Parallel()
	w := newFileServer(t)
	isDownload := func(f *varvev1.Flow) bool {
		hasService := f.DialledService == "default/files" && f.DialledPort == 80
		return hasService && f.Volume.GetReceivedBytes() > fileSize && f.Volume.SentPackets > 0
	}
	w.awaitFlow(w.n1, "a download from outside, through another node", w.fromOutside(30071), isDownload)

	client := w.Connect(w.n2, "default/client-0", "client")
	fromPod := func(ctx context.Context) error {
		return httpGet(ctx, client.NS, netip.MustParseAddrPort("10.96.0.71:80"))
	}
	w.awaitFlow(w.n2, "a download by a pod", fromPod, isDownload)

	w.publish("mirror", "72")
	w.awaitFlow(w.n1, "a download through one of two Services", w.fromOutside(30072), func(f *varvev1.Flow) bool {
		return f.Source.Address == w.outside.Addr.String() && f.DialledService == ""
	})
}

// The entry node does not learn that the backend is gone.
func TestARefusalBehindDirectServerReturnLeavesAFlow(t *testing.T) {
	t.Parallel()
	w := newFileServer(t, "--bpf-lb-mode", "dsr")
	testwait.Until(w, "a download", w.fromOutside(30071))
	w.n2.Agent.Stop()
	<-w.n2.Agent.Ended
	backend := &varvev1.DeleteEndpointRequest{Namespace: "default", Name: "files-0"}
	_, err := w.n1.Client.Endpoints.Delete(t.Context(), connect.NewRequest(backend))
	w.Must(err)
	w.awaitFlow(w.n1, "a refusal", w.fromOutside(30071), func(f *varvev1.Flow) bool {
		return f.DropReason != "" && f.DialledService == "default/files"
	})
}
