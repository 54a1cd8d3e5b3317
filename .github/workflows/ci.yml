name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    # The Makefile installs Debian's packages. The tests make namespaces and load eBPF programs, so they run as root
    # in a privileged container, on the runner's kernel.
    container:
      image: debian:bookworm
      options: --privileged --init --user root
      volumes:
        - /lib/modules:/lib/modules:ro
    steps:
      # Without git, the checkout has no history.
      - name: Install git, make and modprobe
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make kmod
      # A missing module fails here, and not in the middle of a test.
      - name: Load kernel modules
        run: modprobe -a veth bridge br_netfilter vxlan tun ifb sch_ingress sch_tbf cls_bpf nf_tables nf_conntrack nf_conntrack_netlink nf_nat loop
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests build the releases from their commits
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - uses: actions/setup-node@v4
        with:
          node-version-file: internal/ui/package.json
      # Without micromamba, the tests against a Kubernetes API server and the SQL engines do not run.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: ${{ github.event_name == 'schedule' && '.ci/full' || '.ci/run' }}
