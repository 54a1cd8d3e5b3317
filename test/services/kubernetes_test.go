package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// silence is how long to wait for something that must not happen.
const silence = 300 * time.Millisecond

// cast has a node with a client and three backends. The backends answer with their own name and the client's
// address.
type cast struct {
	*node
	client *testns.NS
}

func newCast(t *testing.T, args ...string) *cast {
	c := &cast{node: newNode(t, args...)}
	c.client = c.add("client", "client", "10.244.0.9")
	for i := 1; i <= 3; i++ {
		name := fmt.Sprintf("b%d", i)
		c.tells(c.add(name, "backend", fmt.Sprintf("10.244.0.1%d", i)), name)
	}
	c.Sh(c.outside, "ip route add 203.0.113.0/24 via 198.51.100.1")
	return c
}

// tells starts servers in a container, on TCP ports 8080 and 8081 and UDP port 8080.
func (c *cast) tells(ns *testns.NS, name string) {
	c.Helper()
	err := ns.Do(func() error {
		for _, port := range []string{":8080", ":8081"} {
			l, err := net.Listen("tcp4", port)
			if err != nil {
				return err
			}
			c.Cleanup(func() { _ = l.Close() })
			go func() {
				for {
					conn, err := l.Accept()
					if err != nil {
						return
					}
					_, _ = fmt.Fprintf(conn, "%s%s %s", name, port, netip.MustParseAddrPort(conn.RemoteAddr().String()).Addr())
					_ = conn.Close()
				}
			}()
		}
		u, err := net.ListenPacket("udp4", ":8080")
		if err != nil {
			return err
		}
		c.Cleanup(func() { _ = u.Close() })
		go func() {
			buf := make([]byte, 16)
			for {
				_, from, err := u.ReadFrom(buf)
				if err != nil {
					return
				}
				_, _ = u.WriteTo([]byte(name), from)
			}
		}()
		return nil
	})
	c.Must(err)
}

// backendAt connects to an address, and returns which backend answers: "b1:8080 10.244.0.9".
func (c *cast) backendAt(from *testns.NS, to string, timeout time.Duration) (answer string, err error) {
	dial := func() error {
		return from.Do(func() error {
			conn, err := (&net.Dialer{Timeout: timeout}).Dial("tcp4", to)
			if err != nil {
				return err
			}
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(limit))
			text, err := io.ReadAll(conn)
			answer = string(text)
			return err
		})
	}
	if from == c.outside {
		err = dial()
	} else {
		err = c.cgroup.Do(dial)
	}
	return answer, err
}

// answer waits until exactly these backends answer.
func (c *cast) answer(from *testns.NS, to string, want ...string) {
	c.Helper()
	c.Eventually(fmt.Sprintf("%s at %s", want, to), func(context.Context) error {
		var got []string
		for range 8 * len(want) {
			a, err := c.backendAt(from, to, limit)
			if err != nil {
				return err
			}
			if a, _, _ = strings.Cut(a, ":"); !slices.Contains(got, a) {
				got = append(got, a)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("%s answer", got)
		}
		return nil
	})
}

// nobody checks that nobody answers, and returns the client's error.
func (c *cast) nobody(from *testns.NS, to string) error {
	c.Helper()
	a, err := c.backendAt(from, to, silence)
	if err == nil {
		c.Errorf("%s answers at %s, want nobody", a, to)
	}
	return err
}

// service applies a Service, and an EndpointSlice with some endpoints.
func (c *cast) service(metadata, spec string, endpoints ...string) {
	c.Helper()
	text := "{apiVersion: v1, kind: Service, metadata: {" + metadata + "}, " + spec + "}"
	if len(endpoints) > 0 {
		text += "\n---\n{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: slice, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, " +
			"ports: [{name: a, port: 8080}, {name: b, port: 8081}, {name: u, port: 8080, protocol: UDP}], endpoints: [" + strings.Join(endpoints, ", ") + "]}"
	}
	c.apply(text)
}

// endpoint returns the entry of a backend in an EndpointSlice, with additional fields.
func endpoint(i int, more string) string {
	return fmt.Sprintf("{addresses: [10.244.0.1%d]%s}", i, more)
}

// on returns the field for an endpoint's node.
func on(node string) string { return ", nodeName: " + node }

const (
	ending = ", conditions: {ready: false, serving: true, terminating: true}"
	ended  = ", conditions: {ready: false, serving: false, terminating: true}"
)

// TestAsKubernetesExpects checks the behaviour of services that Kubernetes' end-to-end tests expect.
func TestAsKubernetesExpects(t *testing.T) {
	c := newCast(t, "--zone=a")
	const vip = "10.96.0.80:80"
	all := []string{endpoint(1, on("node-1")), endpoint(2, on("node-1")), endpoint(3, on("node-1"))}
	const name, ports = "name: web", "ports: [{name: a, port: 80}]"
	const plain = "spec: {clusterIP: 10.96.0.80, " + ports + "}"
	run := func(name string, fn func()) {
		t.Run(name, func(t *testing.T) {
			before := c.TB
			c.TB = t
			defer func() { c.TB = before }()
			fn()
		})
	}
	run("type", func() {
		c.service(name, plain, all...)
		c.answer(c.client, vip, "b1", "b2", "b3")
		c.service(name, "spec: {type: ExternalName, externalName: example.org}")
		c.nobody(c.client, vip)
		c.service(name, "spec: {type: NodePort, clusterIP: 10.96.0.80, ports: [{name: a, port: 80, nodePort: 30080}]}")
		c.answer(c.client, vip, "b1", "b2", "b3")
		c.answer(c.outside, "198.51.100.1:30080", "b1", "b2", "b3")
		c.service(name, plain)
		c.nobody(c.outside, "198.51.100.1:30080")
	})
	run("several ports and protocols", func() {
		c.service(name, "spec: {clusterIP: 10.96.0.80, ports: [{name: a, port: 80}, {name: b, port: 81}, {name: u, port: 80, protocol: UDP}]}", all[0])
		for to, port := range map[string]string{vip: "b1:8080", "10.96.0.80:81": "b1:8081"} {
			if a, err := c.backendAt(c.client, to, limit); err != nil || !strings.HasPrefix(a, port) {
				c.Errorf("%s: %s %v, want %s", to, a, err, port)
			}
		}
		if a, err := c.datagram(nil); err != nil || a != "b1" {
			c.Errorf("UDP: %s %v, want b1", a, err)
		}
	})
	run("affinity", func() {
		c.service(name, "spec: {clusterIP: 10.96.0.80, sessionAffinity: ClientIP, "+ports+"}", all...)
		first, err := c.backendAt(c.client, vip, limit)
		c.Must(err)
		for range 20 {
			if a, err := c.backendAt(c.client, vip, limit); err != nil || a != first {
				c.Fatalf("%s %v, want %s as before", a, err, first)
			}
		}
		c.service(name, "spec: {clusterIP: 10.96.0.80, sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 1}}, "+ports+"}", all...)
		c.Eventually("another answers once the time is over", func(context.Context) error {
			time.Sleep(2500 * time.Millisecond) // the kernel counts whole seconds
			if a, err := c.backendAt(c.client, vip, limit); err != nil || a == first {
				return fmt.Errorf("%s %w", a, err)
			}
			return nil
		})
		c.service(name, plain)
		c.answer(c.client, vip, "b1", "b2", "b3")
	})
	run("endpoints that end", func() {
		c.service(name, plain, endpoint(1, on("node-1")), endpoint(2, on("node-1")+ending), endpoint(3, on("node-1")+ended))
		c.answer(c.client, vip, "b1")
		c.service(name, plain, endpoint(2, on("node-1")+ending), endpoint(3, on("node-1")+ended))
		c.answer(c.client, vip, "b2")
		c.service(name, plain, endpoint(3, on("node-1")+ended))
		if err := c.nobody(c.client, vip); !errors.Is(err, unix.ECONNREFUSED) {
			c.Errorf("only an endpoint that has ended: %v, want refused", err)
		}
	})
	run("publishNotReadyAddresses", func() {
		c.service(name, "spec: {clusterIP: 10.96.0.80, publishNotReadyAddresses: true, "+ports+"}", endpoint(3, on("node-1")+", conditions: {ready: true, serving: false, terminating: true}"))
		c.answer(c.client, vip, "b3")
	})
	run("hints", func() {
		hint := func(node string) string { return on("node-1") + ", hints: {forNodes: [{name: " + node + "}]}" }
		c.service(name, plain, endpoint(1, hint("node-1")), endpoint(2, hint("node-2")), endpoint(3, hint("node-2")))
		c.answer(c.client, vip, "b1")
		c.service(name, plain, endpoint(1, hint("node-1")), endpoint(2, hint("node-2")), endpoint(3, on("node-1")))
		c.answer(c.client, vip, "b1", "b2", "b3")
		c.service(name, plain, endpoint(1, ", hints: {forZones: [{name: b}]}"), endpoint(2, ", hints: {forZones: [{name: a}]}"), endpoint(3, ", hints: {forZones: [{name: a}]}"))
		c.answer(c.client, vip, "b2", "b3")
	})
	run("internalTrafficPolicy", func() {
		local := "spec: {clusterIP: 10.96.0.80, internalTrafficPolicy: Local, " + ports + "}"
		c.service(name, local, endpoint(1, on("node-1")), endpoint(2, on("node-2")))
		c.answer(c.client, vip, "b1")
		c.answer(c.host, vip, "b1")
		c.service(name, local, endpoint(1, on("node-1")+ending), endpoint(2, on("node-2")))
		c.answer(c.client, vip, "b1")
		c.service(name, local, endpoint(2, on("node-2")))
		c.nobody(c.client, vip)
	})
	run("externalTrafficPolicy", func() {
		balancer := func(more string) string {
			return "spec: {type: LoadBalancer, clusterIP: 10.96.0.80, " + more + "ports: [{name: a, port: 80, nodePort: 30080}]}, status: {loadBalancer: {ingress: [{ip: 203.0.113.80}]}}"
		}
		local := balancer("externalTrafficPolicy: Local, healthCheckNodePort: 32000, ")
		c.service(name, local, endpoint(1, on("node-1")), endpoint(2, on("node-2")))
		c.answer(c.client, vip, "b1", "b2") // clients in the cluster may use all backends
		for _, to := range []string{"198.51.100.1:30080", "203.0.113.80:80"} {
			c.answer(c.outside, to, "b1")
			if a, err := c.backendAt(c.outside, to, limit); err != nil || a != "b1:8080 198.51.100.2" {
				c.Errorf("%s: %q %v, want b1, which sees the client's address", to, a, err)
			}
		}
		c.health(http.StatusOK, `"localEndpoints":1`)
		c.service(name, local, endpoint(1, on("node-1")+ending), endpoint(2, on("node-2")))
		c.answer(c.outside, "203.0.113.80:80", "b1")
		c.health(http.StatusServiceUnavailable, `"localEndpoints":0`)
		c.service(name, local, endpoint(2, on("node-2")))
		c.nobody(c.outside, "203.0.113.80:80")

		c.service(name, balancer("loadBalancerSourceRanges: [198.51.100.3/32], "), all[0])
		c.nobody(c.outside, "203.0.113.80:80")
		c.answer(c.outside, "198.51.100.1:30080", "b1")
		c.answer(c.client, "203.0.113.80:80", "b1")
		c.service(name, balancer("loadBalancerSourceRanges: [198.51.100.2/31], "), all[0])
		c.answer(c.outside, "203.0.113.80:80", "b1")
		c.service(name, balancer(""), endpoint(1, ended))
		for _, to := range []string{"198.51.100.1:30080", "203.0.113.80:80"} {
			if err := c.nobody(c.outside, to); !errors.Is(err, unix.ECONNREFUSED) {
				c.Errorf("%s without endpoints: %v, want refused", to, err)
			}
		}
	})
	run("externalIPs", func() {
		c.service(name, "spec: {clusterIP: 10.96.0.80, externalIPs: [203.0.113.81], "+ports+"}", all[0])
		c.answer(c.client, "203.0.113.81:80", "b1")
		c.answer(c.outside, "203.0.113.81:80", "b1")
	})
	run("services of others", func() {
		for _, metadata := range []string{name + ", labels: {service.kubernetes.io/service-proxy-name: other}", name} {
			c.service(metadata, plain, all[0])
			if metadata == name {
				c.answer(c.client, vip, "b1")
			} else {
				c.nobody(c.client, vip)
			}
		}
		c.service(name, "spec: {clusterIP: None, "+ports+"}")
		c.nobody(c.client, vip)
	})
	run("datagrams", func() {
		udp := "spec: {clusterIP: 10.96.0.80, ports: [{name: u, port: 80, protocol: UDP}]}"
		c.service(name, udp, all[0])
		socket := c.socket()
		defer socket.Close()
		for i, want := range []string{"b1", "b2"} {
			c.service(name, udp, all[i])
			c.Eventually(want+" answers", func(context.Context) error {
				if a, err := c.datagram(socket); err != nil || a != want {
					return fmt.Errorf("%s %w", a, err)
				}
				return nil
			})
			c.Varve(c.machine, "endpoint", "delete", want) // the client's socket must still work, since it is not connected
		}
	})
}

// TestMaglev checks that a connection from outside always gets the same backend, also if the agent is
// restarted or most of the other backends go away.
func TestMaglev(t *testing.T) {
	c := newCast(t, "--bpf-lb-algorithm=maglev", "--bpf-lb-maglev-table-size=251")
	const spec = "spec: {type: NodePort, clusterIP: 10.96.0.80, ports: [{name: a, port: 80, nodePort: 30080}]}"
	c.service("name: web", spec, endpoint(1, ""), endpoint(2, ""), endpoint(3, ""))
	c.answer(c.outside, "198.51.100.1:30080", "b1", "b2", "b3")
	round := func() (answers []string) {
		t.Helper()
		for port := range 30 {
			err := c.outside.Do(func() error {
				d := net.Dialer{Timeout: limit, LocalAddr: &net.TCPAddr{Port: 20000 + port}}
				conn, err := d.Dial("tcp4", "198.51.100.1:30080")
				if err != nil {
					return err
				}
				defer conn.Close()
				text, err := io.ReadAll(conn)
				answers = append(answers, string(text))
				return errors.Join(err, conn.(*net.TCPConn).SetLinger(0)) // the port is free at once
			})
			c.Must(err)
		}
		return answers
	}
	first := round()
	c.machine.Agent.Kill()
	c.start()
	if again := round(); !slices.Equal(again, first) {
		t.Errorf("after a restart of the agent others answer:\n%s\n%s", first, again)
	}
	c.service("name: web", spec, endpoint(1, ""), endpoint(2, ""))
	c.answer(c.outside, "198.51.100.1:30080", "b1", "b2")
	moved := 0
	for i, answer := range round() {
		if !strings.HasPrefix(first[i], "b3") && answer != first[i] {
			moved++
		}
	}
	if moved > 5 {
		t.Errorf("%d of 30 connections moved, whose backends stay", moved)
	}
}

// socket returns a UDP socket of the client that is not connected.
func (c *cast) socket() (conn *net.UDPConn) {
	c.Helper()
	err := c.cgroup.Do(func() error {
		return c.client.Do(func() (err error) {
			conn, err = net.ListenUDP("udp4", nil)
			return err
		})
	})
	c.Must(err)
	return conn
}

// datagram sends a datagram to the service, and returns which backend answers. If the socket is nil, it uses
// a new one.
func (c *cast) datagram(socket *net.UDPConn) (string, error) {
	if socket == nil {
		socket = c.socket()
		defer socket.Close()
	}
	buf := make([]byte, 16)
	err := c.cgroup.Do(func() error {
		_, err := socket.WriteToUDPAddrPort([]byte("who"), netip.MustParseAddrPort("10.96.0.80:80"))
		return err
	})
	if err != nil {
		return "", err
	}
	_ = socket.SetReadDeadline(time.Now().Add(time.Second))
	size, _, err := socket.ReadFromUDPAddrPort(buf)
	return string(buf[:size]), err
}

// health waits until the service's health check port gives this answer.
func (c *cast) health(status int, text string) {
	c.Helper()
	client := http.Client{Timeout: limit, Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, to string) (net.Conn, error) {
		return c.outside.DialTCP(ctx, netip.MustParseAddrPort(to))
	}}}
	c.Eventually("the health check node port", func(context.Context) error {
		answer, err := client.Get("http://198.51.100.1:32000/")
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if body, err := io.ReadAll(answer.Body); err != nil || answer.StatusCode != status || !strings.Contains(string(body), text) {
			return fmt.Errorf("status %d, %s %w", answer.StatusCode, body, err)
		}
		return nil
	})
}
