package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/login"
	"github.com/varve-net/varve/internal/x/socket"
)

// connectTimeout is how long the relay may take to start.
const connectTimeout = 30 * time.Second

// KubectlRoute is the way to varve's API through the API server. The caller must call Close.
type KubectlRoute struct {
	Cluster *Kubectl
	Line    *KubectlLine
	// Home is the namespace of varve's pods, if the user has named it.
	Home string
	Warn func(string)

	transport *http.Transport
	session   *login.Client // nil unless the user has logged in
	loginPod  Pod
}

// Open returns the transport for calls of the API. Who may exec into varve's pod has the rights of root there. Others log in.
func (r *KubectlRoute) Open(ctx context.Context) (http.RoundTripper, error) {
	if r.Line.Service {
		return r.logIn(ctx)
	}
	first, noExec := r.dialRelay(ctx)
	if noExec == nil {
		r.connect(first, r.dialRelay)
		return r.transport, nil
	}
	if !errors.Is(noExec, ErrNoExec) || r.Line.Node != "" {
		return nil, noExec
	}
	session, err := r.logIn(ctx)
	if err != nil && r.transport == nil {
		return nil, errors.Join(noExec, err)
	}
	return session, err
}

// Close logs out, and closes the connection.
func (r *KubectlRoute) Close() {
	if r.session != nil {
		r.session.Close()
	}
	if r.transport != nil {
		r.transport.CloseIdleConnections()
	}
}

// Exec runs varve in the pod, and returns its exit code.
func (r *KubectlRoute) Exec(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) (int, error) {
	pod, err := r.Cluster.FindPod(ctx, r.Home, r.Line.Node)
	if err != nil {
		return 0, err
	}
	return r.Cluster.Exec(ctx, pod, args, stdin, stdout, stderr)
}

// ForwardCommand returns the command that brings the login's web UI to this machine, or "" if the user has not logged in.
func (r *KubectlRoute) ForwardCommand(ctx context.Context) string {
	if r.session == nil {
		return ""
	}
	return fmt.Sprintf("kubectl -n %s port-forward %s %d", r.loginPod.Namespace, r.Cluster.ForwardTarget(ctx, r.loginPod), login.Port)
}

// connect makes the transport, whose calls share one connection with HTTP/2. first may be nil.
func (r *KubectlRoute) connect(first net.Conn, dial func(context.Context) (net.Conn, error)) {
	opened := make(chan net.Conn, 1)
	if first != nil {
		opened <- first
	}
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	r.transport = &http.Transport{
		Protocols:          protocols,
		DisableCompression: true,
		MaxConnsPerHost:    1,
		HTTP2:              &http.HTTP2Config{SendPingTimeout: connectTimeout},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			select {
			case conn := <-opened:
				return conn, nil
			default:
			}
			conn, err := dial(ctx)
			if err != nil {
				return nil, &api.DialError{Address: "varve's pod", Remote: true, Err: err}
			}
			return conn, nil
		},
	}
}

// dialRelay starts the relay in a pod, and returns its standard input and output.
func (r *KubectlRoute) dialRelay(ctx context.Context) (net.Conn, error) {
	conn := newTunnel(ctx, func(ctx context.Context, remote io.ReadWriter) error {
		var stderr bytes.Buffer
		code, err := r.Exec(ctx, []string{"kubernetes", "relay"}, remote, remote, &stderr)
		switch {
		case err != nil, code == exit.Yes:
			return err
		case code == exit.Usage: // the pod's varve has no relay
			return new(api.OldAgentError)
		}
		return fmt.Errorf("the relay in the pod has ended with code %d: %s", code, strings.TrimSpace(stderr.String()))
	})
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	greeting := make([]byte, len(socket.RelayGreeting))
	_, err := io.ReadFull(conn, greeting)
	switch {
	case !stop():
		err = fmt.Errorf("exec into varve's pod: %w", ctx.Err())
	case err == nil && string(greeting) != socket.RelayGreeting: // it prints its help
		err = new(api.OldAgentError)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func (r *KubectlRoute) logIn(ctx context.Context) (http.RoundTripper, error) {
	pod, err := r.Cluster.FindLogin(ctx)
	if err != nil {
		return nil, err
	}
	if r.Home != "" && r.Home != pod.Namespace {
		return nil, fmt.Errorf("$VARVE_NAMESPACE is %s, but users log in at the namespace %s; unset it", r.Home, pod.Namespace)
	}
	r.connect(nil, func(ctx context.Context) (net.Conn, error) {
		return newTunnel(ctx, func(_ context.Context, remote io.ReadWriter) error {
			return r.Cluster.Forward(pod, login.Port, remote)
		}), nil
	})
	session := &login.Client{Transport: r.transport, Prove: r.Cluster.Prove, Namespaces: r.Line.Namespaces(r.Cluster.Namespace), Warn: r.Warn}
	if err := session.Start(ctx); err != nil {
		return nil, fmt.Errorf("pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	r.session, r.loginPod = session, pod
	return session, nil
}
