package beside

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// docker is a script with the output of Docker's command for running containers.
const docker = `#!/bin/sh
case $1 in
ps) echo 1 2 ;;
inspect) /bin/cat "${0%/*}/containers.json" ;;
esac
`

// The agent must find all interfaces of the containers that a runtime has started, also if two containers
// have the same name. It must release containers that are removed.
func TestExistingContainers(t *testing.T) {
	h := newHost(t)
	h.Exec(h.node.NS, "ip", "link", "add", "br1", "type", "bridge")
	h.Exec(h.node.NS, "ip", "link", "set", "br1", "up")
	web, twin := h.container("web", "172.17.0.2"), h.container("twin", "172.17.0.3")
	h.Exec(h.node.NS, "ip", "link", "add", "second", "type", "veth", "peer", "name", "eth1", "netns", web.Path())
	h.Exec(h.node.NS, "ip", "link", "set", "second", "master", "br1", "up")
	for _, command := range []string{"ip address add 172.18.0.2/16 dev eth1", "ip link set eth1 up"} {
		if out, err := web.Output(t.Context(), "sh", "-c", command); err != nil {
			t.Fatalf("%s: %v: %s", command, err, out)
		}
	}
	var all []string
	for _, c := range []*container{web, twin} {
		process := c.Command(t.Context(), "sleep", "1000")
		h.Must(process.Start())
		t.Cleanup(func() { _, _ = process.Process.Kill(), process.Wait() })
		all = append(all, fmt.Sprintf(`{"Name": "/web", "State": {"Pid": %d}, "Config": {"Labels": {"app": "web"}}}`, process.Process.Pid))
	}
	dir := t.TempDir()
	for name, text := range map[string]string{"docker": docker, "containers.json": "[" + strings.Join(all, ",") + "]"} {
		h.Must(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700))
	}
	path := os.Getenv("PATH")
	t.Setenv("PATH", dir) // hides the container runtimes of this machine
	h.start("--dns-proxy", "off", "--manage-existing-containers")
	t.Setenv("PATH", path)

	list := func(what string, want ...string) {
		t.Helper()
		h.Eventually(what, func(context.Context) error {
			var err error
			out := h.Varve(h.node, "endpoint", "list")
			for _, w := range want {
				if !strings.Contains(strings.Join(strings.Fields(out), " "), w) {
					err = errors.Join(err, fmt.Errorf("no %q", w))
				}
			}
			if lines := strings.Count(out, "\n"); err == nil && lines != 1+len(want) {
				err = fmt.Errorf("%d lines", lines)
			}
			if err != nil {
				err = fmt.Errorf("%w in:\n%s", err, out)
			}
			return err
		})
	}
	list("all interfaces", "default web ", "default web.eth1 ", "default web-n1 ")
	h.policy("web", `{"endpointSelector": {"matchLabels": {"app": "web"}}, "ingress": [{}]}`)
	h.reaches("one container the other", twin.NS, web.addr, false)
	h.Exec(h.node.NS, "ip", "link", "delete", "second")
	list("a network that was disconnected", "default web ", "default web-n1 ")
}
