package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/test/vm/wire"
)

// benchJob is the program test/bench. It sets up what other network plugins do, so it needs their tools.
var benchJob = job{
	pkg: "test/bench", binary: true,
	commands: []string{"bash", "sh", "env", "taskset", "sysctl", "ipset", "iptables-legacy-restore", "nft"},
	plugins:  "/usr/lib/x86_64-linux-gnu/xtables",
}

// benchModules are the kernel modules for the rules of flannel, Calico and kube-proxy.
var benchModules = []string{"br_netfilter", "ip_set_hash_net", "iptable_raw", "iptable_mangle", "iptable_nat", "iptable_filter", "ipt_rpfilter",
	"xt_comment", "xt_conntrack", "xt_mark", "xt_multiport", "xt_set", "xt_tcpudp", "xt_nat", "xt_MASQUERADE", "nft_nat", "nft_numgen", "nft_reject_ipv4"}

// runBench runs "bench guest" for each column, in machines with the first kernel, which count instructions. Each
// column's results go to stdout as a line of JSON, all other lines to stderr.
func runBench(ctx context.Context, c config, work string, stdout, stderr io.Writer) error {
	k, err := fetch(ctx, c.cache, c.suites[0])
	if err != nil {
		return err
	}
	err = errors.Join(goBuild(ctx, "build", filepath.Join(work, "init"), "./test/vm/init"),
		os.Symlink(c.bench, testBinary(work, benchJob.pkg)), os.Symlink(c.varve, filepath.Join(work, "varve")))
	if err != nil {
		return err
	}
	c.icount = true
	columns, said := strings.Split(c.columns, ","), &lines{out: stderr}
	results := make([]string, len(columns))
	machines, ctx := errgroup.WithContext(ctx)
	for i, column := range columns {
		m := machine{config: c, kernel: k, initrd: filepath.Join(work, fmt.Sprint("initrd", i)), console: filepath.Join(work, fmt.Sprint("console", i))}
		machines.Go(func() (err error) {
			results[i], err = m.measure(ctx, work, column, said.writer())
			return err
		})
	}
	if err := machines.Wait(); err != nil {
		return err
	}
	_, err = io.WriteString(stdout, strings.Join(results, ""))
	return err
}

// measure boots the machine, and returns the line with the results of a column.
func (m machine) measure(ctx context.Context, work, column string, stderr io.Writer) (results string, err error) {
	err = writeInitramfs(m.initrd, m.kernel, work, contents{
		jobs: []job{benchJob}, modules: slices.Concat(wanted, benchModules),
		plan: wire.Plan{Jobs: []wire.Job{{Package: benchJob.pkg, Args: []string{"guest", m.config.run, column}, Program: true}}},
	})
	if err != nil {
		return "", fmt.Errorf("initramfs: %w", err)
	}
	m.watch = func(line string) {
		if strings.HasPrefix(line, "{") {
			results = line
		} else {
			fmt.Fprint(stderr, line)
		}
	}
	if _, err := m.run(ctx, io.Discard); err != nil {
		return "", fmt.Errorf("%s: %w\n%s", column, err, tail(m.console, 60))
	}
	if results == "" {
		return "", fmt.Errorf("%s: the benchmark ended without results", column)
	}
	return results, nil
}
