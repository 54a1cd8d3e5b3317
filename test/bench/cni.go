package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// runCNI connects containers as a container runtime does: it starts the CNI plugin for each, and waits for its answer.
// varve is compared with the reference plugin ptp, which gets its addresses from host-local.
func runCNI(ctx context.Context, p *plan, out sink) (err error) {
	var names, del []string
	for i := range cniTogether {
		names = append(names, fmt.Sprintf("varve-bench-cni%d", i))
		del = append(del, "ip netns del "+names[i]+" 2>/dev/null")
	}
	for _, name := range append(names, cniNode) {
		if _, err := outputOf(ctx, "sh", "-c", "ip netns del "+name+" 2>/dev/null; ip netns add "+name); err != nil {
			return err
		}
	}
	defer func() {
		_, gone := outputOf(context.WithoutCancel(ctx), "sh", "-c", strings.Join(append(del, "ip netns del "+cniNode), "; "))
		err = errors.Join(err, gone)
	}()
	dir := filepath.Join(p.dir, "cni")
	plugins := filepath.Join(dir, "bin")
	a, err := p.startAgent(ctx, dir, cniNode, "--cni", "--cni-bin-dir", plugins, "--cni-conf-dir", filepath.Join(dir, "net.d"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.stop(), unmount(filepath.Join(dir, "bpf"))) }()
	for _, err := os.Stat(filepath.Join(plugins, "varve-cni")); err != nil; _, err = os.Stat(filepath.Join(plugins, "varve-cni")) {
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return err
		}
	}
	subjects := []*cniSubject{
		{"ptp, host-local", "/usr/lib/cni/ptp", fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "peer", "type": "ptp",
			"ipam": {"type": "host-local", "subnet": "10.98.0.0/16", "dataDir": %q}}`, filepath.Join(dir, "host-local"))},
		{"varve", filepath.Join(plugins, "varve-cni"), fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "varve", "type": "varve-cni", "socket": %q}`, a.socket)},
	}
	for round, out := range p.eachRound(out) {
		for _, column := range []struct {
			name     string
			together int
		}{{"one after the other", 1}, {fmt.Sprintf("%d at once", cniTogether), cniTogether}} {
			for i := range subjects {
				s := subjects[(i+round)%len(subjects)]
				took, err := s.connect(ctx, names, column.together)
				if err != nil {
					return fmt.Errorf("%s: %w", s.label, err)
				}
				out.add("p50, ms", column.name, s.label, median(took))
				out.add("p99, ms", column.name, s.label, quantile(took, 0.99))
			}
		}
	}
	return nil
}

const (
	cniNode     = "varve-bench-node"
	cniTogether = 32
)

// cniSubject is a plugin and its configuration.
type cniSubject struct{ label, plugin, conf string }

// connect connects each container and disconnects it again, with up to together containers at a time. It returns how
// many milliseconds each ADD took.
func (s *cniSubject) connect(ctx context.Context, names []string, together int) ([]float64, error) {
	took := make([]float64, len(names))
	for _, command := range []string{"ADD", "DEL"} {
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(together)
		for i, name := range names {
			g.Go(func() error {
				began := time.Now()
				err := s.call(ctx, command, name)
				if command == "ADD" {
					took[i] = float64(time.Since(began).Microseconds()) / 1000
				}
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return nil, err
		}
	}
	return took, nil
}

func (s *cniSubject) call(ctx context.Context, command, name string) error {
	cmd := exec.CommandContext(ctx, "nsenter", "--net=/run/netns/"+cniNode, s.plugin)
	cmd.Env = []string{
		"CNI_COMMAND=" + command, "CNI_CONTAINERID=" + name, "CNI_NETNS=/run/netns/" + name, "CNI_IFNAME=eth0",
		"CNI_PATH=/usr/lib/cni", "PATH=" + os.Getenv("PATH"), "CNI_ARGS=IgnoreUnknown=1;K8S_POD_NAMESPACE=bench;K8S_POD_NAME=" + name,
	}
	cmd.Stdin = strings.NewReader(s.conf)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, output.String())
	}
	return nil
}
