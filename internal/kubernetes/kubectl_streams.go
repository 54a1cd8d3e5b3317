package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/client-go/util/exec"
	"k8s.io/streaming/pkg/httpstream"
)

// needsSPDY reports whether the API server or a proxy has refused a WebSocket.
func needsSPDY(err error) bool {
	return httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err)
}

func (k *Kubectl) subresource(pod Pod, name string) *rest.Request {
	return k.client.core.Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource(name)
}

// Exec runs varve in a pod, and returns its exit code.
func (k *Kubectl) Exec(ctx context.Context, pod Pod, args []string, stdin io.Reader, stdout, stderr io.Writer) (int, error) {
	request := k.subresource(pod, "exec").Param("container", pod.Container).Param("command", "/varve")
	for _, arg := range args {
		request.Param("command", arg)
	}
	url := request.Param("stdin", "true").Param("stdout", "true").Param("stderr", "true").URL()
	first, err := remotecommand.NewWebSocketExecutor(k.client.config, http.MethodGet, url.String())
	if err != nil {
		return 0, err
	}
	second, err := remotecommand.NewSPDYExecutor(k.client.config, http.MethodPost, url)
	if err != nil {
		return 0, err
	}
	// Only the WebSocket's error has a type. SPDY may still be allowed then, since it needs another verb.
	forbidden := false
	executor, err := remotecommand.NewFallbackExecutor(first, second, func(err error) bool {
		refusal, ok := errors.AsType[*httpstream.UpgradeFailureError](err)
		forbidden = ok && apierrors.IsForbidden(refusal.Cause)
		return needsSPDY(err)
	})
	if err != nil {
		return 0, err
	}
	err = executor.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: stdin, Stdout: stdout, Stderr: stderr})
	if ended, ok := errors.AsType[exec.CodeExitError](err); ok {
		return ended.Code, nil
	}
	if err != nil && forbidden && ctx.Err() == nil {
		return 0, fmt.Errorf("%w: %w", ErrNoExec, err)
	}
	return 0, err
}

// Forward connects local to a port on the loopback address of a pod. It returns when one of them closes.
func (k *Kubectl) Forward(pod Pod, port int, local io.ReadWriter) error {
	tunnel, err := k.dialPortForward(pod)
	if err != nil {
		return err
	}
	defer tunnel.Close()
	headers := http.Header{}
	headers.Set(corev1.PortHeader, strconv.Itoa(port))
	headers.Set(corev1.PortForwardRequestIDHeader, "0")
	headers.Set(corev1.StreamType, corev1.StreamTypeError)
	problems, err := tunnel.CreateStream(headers.Clone())
	if err != nil {
		return err
	}
	problems.Close() // only for writing
	headers.Set(corev1.StreamType, corev1.StreamTypeData)
	data, err := tunnel.CreateStream(headers)
	if err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(data, local) // the user of local notices an error
		tunnel.Close()
	}()
	problem := make(chan []byte, 1)
	go func() {
		text, _ := io.ReadAll(problems) // it ends with the tunnel
		problem <- text
	}()
	_, err = io.Copy(local, data)
	_ = data.Reset() // data that is not sent yet would hold up the problem
	if text := <-problem; len(text) > 0 {
		return fmt.Errorf("%s", text)
	}
	return err
}

func (k *Kubectl) dialPortForward(pod Pod) (httpstream.Connection, error) {
	url := k.subresource(pod, "portforward").URL()
	first, err := portforward.NewSPDYOverWebsocketDialerForStreaming(url, k.client.config)
	if err != nil {
		return nil, err
	}
	transport, upgrader, err := spdy.RoundTripperFor(k.client.config)
	if err != nil {
		return nil, err
	}
	second := spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, url)
	tunnel, _, err := portforward.NewFallbackDialerForStreaming(first, second, needsSPDY).Dial(portforward.PortForwardProtocolV1Name)
	return tunnel, err
}
