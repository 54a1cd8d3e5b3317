package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"strings"

	"github.com/varve-net/varve/policy"
)

// This file finds the containers that run on a machine. It asks all installed container runtimes.

// Container is a running container with its own network namespace.
type Container struct {
	Runtime         string // "docker"
	Namespace, Name string // valid as an endpoint's name; the namespace may be empty
	Labels          map[string]string
	Netns           string // path of the network namespace
	PodUID          string // uid of the pod in Kubernetes; "" if it belongs to no pod
}

// runtimes are the commands that list containers. crictl is for containerd and CRI-O with Kubernetes, ctr for
// containerd without it.
var runtimes = []struct {
	command string
	list    func(ctx context.Context, command string) ([]Container, error)
}{{"docker", listDocker}, {"podman", listDocker}, {"crictl", listCRIPods}, {"ctr", listContainerd}}

// containerd is the path of containerd's socket. If Docker runs its own containerd, ctr is installed, but
// would wait ten seconds for this socket.
const containerd = "/run/containerd/containerd.sock"

// ListContainers returns the containers of all installed runtimes. If a runtime does not answer, it returns an error
// together with the containers of the others.
func ListContainers(ctx context.Context) (all []Container, err error) {
	var errs []error
	for _, r := range runtimes {
		if _, err := exec.LookPath(r.command); err != nil {
			continue
		}
		found, err := r.list(ctx, r.command)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", r.command, err))
		}
		for _, c := range found {
			c.Runtime, c.Name, c.Labels = r.command, endpointName(c.Name), validLabels(c.Labels)
			all = append(all, c)
		}
	}
	return all, errors.Join(errs...)
}

// endpointName changes a container's name so that it is valid for an endpoint.
func endpointName(s string) string {
	s = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '.' {
			return r
		}
		return '-'
	}, strings.ToLower(s))
	return strings.Trim(s, "-.")
}

// validLabels removes labels that are invalid in selectors, such as "maintainer: A. Name <a@b>".
func validLabels(labels map[string]string) map[string]string {
	out := map[string]string{}
	for k, v := range labels {
		if one := map[string]string{k: v}; policy.CheckLabels(one) == nil {
			out[k] = v
		}
	}
	return out
}

// runCommand runs a runtime's command, and parses its JSON output into into. If into is nil, it returns the lines of
// the output.
func runCommand(ctx context.Context, into any, command string, args ...string) ([]string, error) {
	out, err := exec.CommandContext(ctx, command, args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %s", strings.Join(args, " "), bytes.TrimSpace(exit.Stderr))
	}
	if err != nil || into == nil {
		return strings.Fields(string(out)), err
	}
	return nil, json.Unmarshal(out, into)
}

func netnsOf(pid int) string { return fmt.Sprintf("/proc/%d/ns/net", pid) }

// listDocker lists the containers of Docker or podman. Both have the same output.
func listDocker(ctx context.Context, command string) (out []Container, err error) {
	ids, err := runCommand(ctx, nil, command, "ps", "--quiet", "--no-trunc")
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	var all []struct {
		Name   string
		State  struct{ Pid int }
		Config struct{ Labels map[string]string }
	}
	if _, err := runCommand(ctx, &all, command, append([]string{"inspect", "--type", "container"}, ids...)...); err != nil {
		return nil, err
	}
	for _, c := range all {
		if c.State.Pid != 0 {
			out = append(out, Container{Name: c.Name, Labels: c.Config.Labels, Netns: netnsOf(c.State.Pid)})
		}
	}
	return out, nil
}

// listCRIPods lists the pods of a runtime for Kubernetes.
func listCRIPods(ctx context.Context, command string) (out []Container, err error) {
	var list struct {
		Items []struct {
			ID       string
			Metadata struct{ Name, Namespace, UID string }
			Labels   map[string]string
		}
	}
	if _, err := runCommand(ctx, &list, command, "pods", "--state", "ready", "--output", "json"); err != nil {
		return nil, err
	}
	for _, p := range list.Items {
		var about struct {
			Info struct {
				Pid         int
				RuntimeSpec struct {
					Linux struct{ Namespaces []struct{ Type, Path string } }
				}
			}
		}
		if _, err := runCommand(ctx, &about, command, "inspectp", "--output", "json", p.ID); err != nil {
			return out, err
		}
		// Remove the labels that the kubelet and CRI-O add. They differ for each pod, so each pod would get
		// its own identity.
		maps.DeleteFunc(p.Labels, func(key, _ string) bool { return strings.HasPrefix(key, "io.kubernetes.") })
		c := Container{Namespace: p.Metadata.Namespace, Name: p.Metadata.Name, Labels: p.Labels, PodUID: p.Metadata.UID}
		for _, ns := range about.Info.RuntimeSpec.Linux.Namespaces {
			if ns.Type == "network" {
				c.Netns = ns.Path
			}
		}
		if c.Netns == "" && about.Info.Pid != 0 {
			c.Netns = netnsOf(about.Info.Pid)
		}
		if c.Netns != "" {
			out = append(out, c)
		}
	}
	return out, nil
}

// containerdTask is a row of `ctr tasks list`.
type containerdTask struct {
	name, pid string
	running   bool
}

func parseTasks(words []string) (tasks []containerdTask) {
	for i := 3; i+2 < len(words); i += 3 { // the first three words are the header: TASK PID STATUS
		tasks = append(tasks, containerdTask{words[i], words[i+1], words[i+2] == "RUNNING"})
	}
	return tasks
}

// listContainerd lists the containers of containerd that neither Docker nor Kubernetes has started.
func listContainerd(ctx context.Context, command string) (out []Container, err error) {
	if _, err := os.Stat(cmp.Or(os.Getenv("CONTAINERD_ADDRESS"), containerd)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil // containerd does not run
	}
	spaces, err := runCommand(ctx, nil, command, "namespaces", "list", "--quiet")
	if err != nil {
		return nil, err
	}
	for _, space := range spaces {
		if space == "moby" || space == "k8s.io" {
			continue
		}
		words, err := runCommand(ctx, nil, command, "--namespace", space, "tasks", "list")
		if err != nil {
			return out, err
		}
		for _, t := range parseTasks(words) {
			var about struct{ Labels map[string]string }
			if _, err := runCommand(ctx, &about, command, "--namespace", space, "containers", "info", t.name); err != nil {
				return out, err
			}
			if t.running {
				out = append(out, Container{Name: t.name, Labels: about.Labels, Netns: "/proc/" + t.pid + "/ns/net"})
			}
		}
	}
	return out, nil
}
