package services

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"
)

// connectUDP returns a UDP socket of the client that is connected to an address.
func (c *cast) connectUDP(to string) (conn net.Conn) {
	c.Helper()
	err := c.cgroup.Do(func() error {
		return c.client.Do(func() (err error) {
			conn, err = new(net.Dialer).DialContext(c.Context(), "udp4", to)
			return err
		})
	})
	c.Must(err)
	c.Cleanup(func() { _ = conn.Close() })
	return conn
}

// answeredBy returns an error unless this backend answers a datagram.
func answeredBy(conn net.Conn, want string) error {
	if _, err := conn.Write([]byte("who")); err != nil {
		return err
	}
	buf := make([]byte, 16)
	_ = conn.SetReadDeadline(time.Now().Add(limit))
	size, err := conn.Read(buf)
	if err == nil && string(buf[:size]) != want {
		err = fmt.Errorf("%s answers, want %s", buf[:size], want)
	}
	return err
}

// A connected UDP socket leaves a backend that has left its service. Sockets of other services stay, and so do those that
// were connected to the backend itself.
func TestConnectedUDPFollowsTheService(t *testing.T) { //nolint:paralleltest // it moves its process into a cgroup
	c := newCast(t)
	selecting := func(name string, number int, selected string) {
		c.apply(
			fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: NodePort, clusterIP: 10.96.0.%d, selector: {is: %s}, "+
				"ports: [{port: 80, targetPort: 8080, nodePort: 300%[2]d, protocol: UDP}]}}", name, number, selected))
	}
	c.Varve(c.machine, "endpoint", "label", "b1", "is=b1")
	c.Varve(c.machine, "endpoint", "label", "b2", "is=b2")
	selecting("moves", 80, "b1")
	selecting("stays", 81, "b2")
	selecting("shares", 82, "b1")
	moved := []net.Conn{c.connectUDP("10.96.0.80:80"), c.connectUDP("198.51.100.1:30080")}
	kept := []net.Conn{c.connectUDP("10.96.0.81:80"), c.connectUDP("198.51.100.1:30081")}
	shared := []net.Conn{c.connectUDP("10.96.0.82:80"), c.connectUDP("198.51.100.1:30082")}
	direct := []net.Conn{c.connectUDP("10.244.0.11:8080")}
	allAnswered := func(conns []net.Conn, backend string) {
		t.Helper()
		for _, conn := range conns {
			if err := answeredBy(conn, backend); err != nil {
				t.Fatalf("%s: %v", conn.RemoteAddr(), err)
			}
		}
	}
	disconnected := func(conns []net.Conn) {
		t.Helper()
		for _, conn := range conns {
			c.Eventually(fmt.Sprint("no answer at ", conn.RemoteAddr()), func(context.Context) error {
				if _, err := conn.Write([]byte("who")); err != nil {
					return nil
				}
				c.Must(conn.SetReadDeadline(time.Now().Add(time.Second)))
				if _, err := conn.Read(make([]byte, 16)); err == nil {
					return fmt.Errorf("%s still answers", conn.RemoteAddr())
				}
				return nil
			})
		}
	}
	allAnswered(moved, "b1")
	selecting("moves", 80, "b2")
	for _, conn := range moved {
		c.Eventually("the next backend", func(context.Context) error { return answeredBy(conn, "b2") })
	}
	allAnswered(shared, "b1")
	c.Varve(c.machine, "service", "delete", "shares")
	disconnected(shared)
	allAnswered(kept, "b2")
	c.Varve(c.machine, "service", "delete", "moves", "stays")
	disconnected(kept)
	allAnswered(direct, "b1")
}

// An endpoint without an interface gets no connections, also without a health check.
func TestBackendWithoutInterface(t *testing.T) { //nolint:paralleltest // it moves its process into a cgroup
	c := newCast(t)
	c.apply("{apiVersion: v1, kind: Service, metadata: {name: web}, " +
		"spec: {clusterIP: 10.96.0.80, selector: {app: backend}, ports: [{port: 80, targetPort: 8080}]}}")
	without := func(want int) {
		t.Helper()
		c.Eventually(fmt.Sprint(want, " backends without an interface"), func(context.Context) error {
			if out := c.Varve(c.machine, "service", "get", "web"); strings.Count(out, "no interface") != 2*want { // each has two addresses
				return fmt.Errorf("the service is:\n%s", out)
			}
			return nil
		})
	}
	c.Must(c.add("b4", "backend", "10.244.0.14").Close())
	without(1)
	if rows := c.Varve(c.machine, "bpf", "backends", "list"); strings.Contains(rows, "10.244.0.14") {
		t.Errorf("the kernel still has the backend:\n%s", rows)
	}
	c.answer(c.client, "10.96.0.80:80", "b1", "b2", "b3")

	c.tells(c.add("b4", "backend", "10.244.0.14"), "b4")
	without(0)
	c.answer(c.client, "10.96.0.80:80", "b1", "b2", "b3", "b4")
}
