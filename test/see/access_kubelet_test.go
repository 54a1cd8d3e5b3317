//go:build apiserver

package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"os/exec"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/remotecommand"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/varve-net/varve/internal/kubernetes"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/x/socket"
)

// kubelet stands in for the kubelet of a node. It serves only exec into the agent's pod, and port-forward to the login's
// pod. The API server has checked RBAC before, and has turned a client's WebSocket into SPDY.
type kubelet struct {
	node     *testcluster.Machine
	binary   string     // what the agent's container has as /varve
	loginPod *testns.NS // the network namespace of that pod
}

// start serves on the port of a kubelet, until the test ends. The API server does not verify the certificate.
func (k kubelet) start(t testcluster.Test) {
	t.Helper()
	certificate, key, err := kubernetes.LoopbackCertificate()
	t.Must(err)
	pair, err := tls.X509KeyPair(certificate, key)
	t.Must(err)
	mux := http.NewServeMux()
	mux.HandleFunc("/exec/kube-system/"+agentPod+"/agent", k.serveExec)
	mux.HandleFunc("/portForward/kube-system/"+loginPod, k.servePortForward)
	listener := t.Listen(k.node.NS, "tcp", netip.AddrPortFrom(k.node.Addr, 10250).String())
	t.Serve(tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{pair}}), mux.ServeHTTP)
}

// serveExec runs varve on the node. The client must ask for stdin, stdout and stderr, and for no terminal.
func (k kubelet) serveExec(w http.ResponseWriter, r *http.Request) {
	command := r.URL.Query()[corev1.ExecCommandParam]
	if len(command) == 0 || command[0] != "/varve" {
		http.Error(w, fmt.Sprintf("command %q: the container has only /varve", command), http.StatusBadRequest)
		return
	}
	streams := map[string]httpstream.Stream{}
	acceptStreams(w, r, remotecommand.StreamProtocolV4Name, func(ctx context.Context, conn io.Closer, s httpstream.Stream) {
		streams[s.Headers().Get(corev1.StreamType)] = s
		if len(streams) < 4 { // the fourth is for the exit status
			return
		}
		go func() {
			defer conn.Close()
			status := metav1.Status{Status: metav1.StatusSuccess}
			if err := k.run(ctx, command[1:], streams); err != nil {
				status = failureStatus(err)
			}
			_ = json.NewEncoder(streams[corev1.StreamTypeError]).Encode(status) // it fails only if the client has left
			for _, s := range streams {
				s.Close()
			}
		}()
	})
}

func (k kubelet) run(ctx context.Context, args []string, streams map[string]httpstream.Stream) error {
	cmd := k.node.NS.Command(ctx, k.binary, args...)
	cmd.Env = append(os.Environ(), socket.Env+"="+k.node.Socket())
	cmd.Stdout, cmd.Stderr = streams[corev1.StreamTypeStdout], streams[corev1.StreamTypeStderr]
	stdin, err := cmd.StdinPipe() // with cmd.Stdin, Run would wait for the client's next input
	if err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(stdin, streams[corev1.StreamTypeStdin]) // the program sees the end of its input
		stdin.Close()
	}()
	return cmd.Run()
}

// failureStatus returns the status by which a kubelet reports that a command has failed.
func failureStatus(err error) metav1.Status {
	status := metav1.Status{Status: metav1.StatusFailure, Message: err.Error()}
	if ended, ok := errors.AsType[*exec.ExitError](err); ok {
		status.Reason = remotecommand.NonZeroExitCodeReason
		cause := metav1.StatusCause{Type: remotecommand.ExitCodeCauseType, Message: fmt.Sprint(ended.ExitCode())}
		status.Details = &metav1.StatusDetails{Causes: []metav1.StatusCause{cause}}
	}
	return status
}

// servePortForward connects streams to the pod's loopback address. For each connection, the client opens a stream for
// errors, and then one for data.
func (k kubelet) servePortForward(w http.ResponseWriter, r *http.Request) {
	errorStreams := map[string]httpstream.Stream{}
	acceptStreams(w, r, portforward.PortForwardProtocolV1Name, func(ctx context.Context, _ io.Closer, s httpstream.Stream) {
		id := s.Headers().Get(corev1.PortForwardRequestIDHeader)
		if s.Headers().Get(corev1.StreamType) == corev1.StreamTypeError {
			errorStreams[id] = s
			return
		}
		problems := errorStreams[id]
		go func() {
			defer problems.Close()
			defer s.Close()
			target, err := netip.ParseAddrPort("127.0.0.1:" + s.Headers().Get(corev1.PortHeader))
			if err == nil {
				err = connectTo(ctx, s, k.loginPod, target)
			}
			if err != nil {
				fmt.Fprint(problems, err)
			}
		}()
	})
}

// acceptStreams upgrades a request to SPDY, and calls accept for one new stream after the other. It returns when the
// connection is closed, and accept's context then ends.
func acceptStreams(w http.ResponseWriter, r *http.Request, protocol string, accept func(context.Context, io.Closer, httpstream.Stream)) {
	if _, err := httpstream.Handshake(r, w, []string{protocol}); err != nil {
		return // Handshake has sent the error
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	type opening struct {
		stream  httpstream.Stream
		replied <-chan struct{}
	}
	opened := make(chan opening)
	conn := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(s httpstream.Stream, replied <-chan struct{}) error {
		select {
		case opened <- opening{s, replied}:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	if conn == nil {
		return // UpgradeResponse has sent the error
	}
	defer conn.Close()
	for {
		select {
		case o := <-opened:
			<-o.replied
			accept(ctx, conn, o.stream)
		case <-conn.CloseChan():
			return
		}
	}
}
