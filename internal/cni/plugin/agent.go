package plugin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// agent is a small client for the node's agent. It writes the JSON requests itself, without package api: a
// runtime starts the plugin for each container, and loading package api would take longer than the call.
type agent struct{ socket string }

// attachment and the types below are messages of the API, with only the fields that the plugin needs.
type attachment struct {
	Network     string `json:"network"`
	ContainerID string `json:"containerId"`
	Interface   string `json:"interface"`
}

type addRequest struct {
	Namespace        string            `json:"namespace"`
	Name             string            `json:"name"`
	Labels           map[string]string `json:"labels"`
	Netns            string            `json:"netns"`
	Addresses        []string          `json:"addresses,omitempty"`
	Attachment       *attachment       `json:"attachment"`
	WorkloadUID      string            `json:"workloadUid"`
	Adopt            bool              `json:"adopt"`
	Routed           bool              `json:"routed"`
	IngressBandwidth uint64            `json:"ingressBandwidth"`
	EgressBandwidth  uint64            `json:"egressBandwidth"`
	HostPorts        []hostPort        `json:"hostPorts,omitempty"`
}

type hostPort struct {
	Address       string `json:"address"`
	Protocol      string `json:"protocol"`
	Port          uint32 `json:"port"`
	ContainerPort uint32 `json:"containerPort"`
}

type addResponse struct {
	Endpoint endpoint
	Gateways []string
}

type endpoint struct {
	Namespace, Name                   string
	IPv4, IPv6, MAC                   string
	HostInterface, ContainerInterface string
	State                             string
	Adopted                           bool
	Attachment                        attachment
}

// agentError is an error that the agent returned.
type agentError struct{ Code, Message string }

func (r agentError) Error() string { return r.Message }

// add connects a container. If the agent restarts meanwhile, add tries again. That is safe, since an existing
// endpoint does not change.
func (a agent) add(ctx context.Context, req *addRequest) (*addResponse, error) {
	for {
		resp := &addResponse{}
		err := a.call(ctx, "EndpointService/Add", req, resp)
		if no := (agentError{}); !errors.As(err, &no) || no.Message != socket.Stopping {
			return resp, err
		}
		if !timing.Sleep(ctx, 50*time.Millisecond) {
			return nil, err
		}
	}
}

// call calls a method of the API. If the error is not a refusal, the agent did not answer.
func (a agent) call(ctx context.Context, method string, req, resp any) error {
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", a.socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	// With HTTP/1.0 the answer is not split into chunks, and ends when the connection ends.
	if _, err := fmt.Fprintf(conn, "POST /varve.v1.%s HTTP/1.0\r\nHost: varve\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", method, len(body), body); err != nil {
		return err
	}
	answer, err := io.ReadAll(conn)
	if err != nil {
		return err
	}
	head, body, whole := bytes.Cut(answer, []byte("\r\n\r\n"))
	switch {
	case !whole:
		return fmt.Errorf("socket %s: the answer ended after %d bytes", a.socket, len(answer))
	case !bytes.HasPrefix(head, []byte("HTTP/1.0 200 ")):
		var no agentError
		if err := json.Unmarshal(body, &no); err != nil {
			return fmt.Errorf("socket %s: %s", a.socket, bytes.TrimSpace(body))
		}
		return no
	case resp == nil:
		return nil
	}
	return json.Unmarshal(body, resp)
}
