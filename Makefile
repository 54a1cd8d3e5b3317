# `make help` lists the targets.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

GO ?= go
BIN := $(CURDIR)/.bin
MODULE := github.com/varve-net/varve
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
GOLANGCI_LINT_VERSION := 2.16.0
ACTIONLINT_VERSION := 1.7.12
BUF_VERSION := 1.66.0
GRPCURL_VERSION := 1.9.3
RCLONE_VERSION := 1.73.3
GORELEASER_VERSION := 2.11.2
SYFT_VERSION := 1.44.0
HELM_VERSION := 3.19.0
TRAEFIK_VERSION := 3.7.1
PROMETHEUS_VERSION := 2.34.0
DUCKDB_VERSION := 1.5.1
TRINO_VERSION := 434
GATEWAY_API_VERSION := 1.5.1
# golangci-lint checks the files that were added after this commit.
LINT_SINCE := 1d09b2af
LAST_RELEASE = $(lastword $(file <internal/x/version/releases.txt))
CLANG := clang-19
CLANG_FORMAT := clang-format-19

# Time limit for the tests of one package. It stops tests that hang, but leaves enough time on slow machines.
TEST_TIMEOUT ?= $(if $(filter test-long,$@),2h,45m)
# Seed for tests with random steps. It is fixed, so that a test does not fail by chance; SEED=0 uses new steps each time.
SEED ?= 1
# The packages to test.
PKG ?= ./...
# A regular expression for the names of the tests to run.
RUN ?=
# If it is set, no test starts after the first failure.
FAILFAST ?=
# How many packages are tested at the same time, and how many tests of a package.
TEST_PACKAGES ?= $(shell nproc)
TEST_PARALLEL ?= 2

PROTOS := log/eventpb/event.proto internal/flows/flowpb/flow.proto api/findingpb/finding.proto $(wildcard api/varve/v1/*.proto) $(wildcard api/hubble/*/*.proto)
# Files that `make generate` writes.
GENERATED := '*.pb.go' '*.connect.go' '*_bpfel.go' '*_bpfel.o' '*_bpfeb.go' '*_bpfeb.o'
# $(call sources,PATTERNS) lists files, committed or not.
sources = $(wildcard $(shell git ls-files -co --exclude-standard $(1)))
GO_SOURCES = $(filter-out %.pb.go %.connect.go %_bpfel.go %_bpfeb.go,$(call sources,'*.go'))
C_SOURCES = $(call sources,'bpf/*.c' 'bpf/include/*.h')

# Go compiles everything once for each set of flags. So all targets share one set; only test-race needs another.
# No binary keeps its DWARF, so none is made. GOGC trades memory for a faster compiler.
BUILD_FLAGS := -trimpath -gcflags=all=-dwarf=false
export CGO_ENABLED := 0
export GOFLAGS := $(filter-out $(BUILD_FLAGS),$(shell $(GO) env GOFLAGS 2>/dev/null)) $(BUILD_FLAGS)
FAST := GOGC=400
export GO

.PHONY: help
help: ## List the targets
	@awk 'BEGIN {FS = ":.*## "} /^[a-z-]+:.*## / {printf "  \033[1m%-16s\033[0m %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: deps-go ## Build the static binaries ./varve, ./varve-cni and ./varve-bgp
	@[[ -e varve ]] || echo 'Building varve. The first build downloads Go modules, and takes several minutes.'
	$(FAST) $(GO) build -ldflags '-s -w -X $(MODULE)/internal/x/version.version=$(VERSION)' -o . ./cmd/varve ./cmd/varve-cni ./cmd/varve-bgp

IMAGE ?= localhost/varve:dev

.PHONY: image
image: build ## Pack the binary as the container image varve.tar (OCI); IMAGE=name:tag names it
	hack/image.sh varve $(IMAGE) varve.tar

PREFIX ?= /usr/local

.PHONY: install
install: build ## Install the programs, units, man pages and completions below PREFIX (default /usr/local) and DESTDIR
	install -D -m 755 -t $(DESTDIR)$(PREFIX)/bin varve varve-cni varve-bgp
	for name in kubectl-varve kubectl_complete-varve; do ln -sf varve $(DESTDIR)$(PREFIX)/bin/$$name; done
	hack/files.sh ./varve $(PREFIX) $(DESTDIR)$(PREFIX)

GORELEASER := $(BIN)/goreleaser-$(GORELEASER_VERSION)/bin
SYFT := $(BIN)/syft-$(SYFT_VERSION)/bin
HELM := $(BIN)/helm-$(HELM_VERSION)/bin

.PHONY: dist
dist: deps-go $(GORELEASER)/goreleaser $(SYFT)/syft $(HELM)/helm ## Write packages, archives, the image, the chart, SBOMs and checksums to dist/
	PATH=$(GORELEASER):$(SYFT):$(HELM):$$PATH $(FAST) hack/dist.sh

$(GORELEASER)/goreleaser:
	hack/program.sh $(@D) goreleaser $(GORELEASER_VERSION) github.com/goreleaser/goreleaser/v2

$(SYFT)/syft:
	hack/program.sh $(@D) syft $(SYFT_VERSION) github.com/anchore/syft/cmd/syft

.PHONY: demo
demo: deps-demo ## Show the four uses of the log, with real packets (needs root)
	@$(MAKE) -s --no-print-directory build
	@./varve demo

.PHONY: self-test
self-test: deps-demo build ## Check policy, DNS names and a crash under traffic on this kernel (needs root)
	./varve demo --self-test

.PHONY: demo-cluster
demo-cluster: deps-demo build ## Show how five machines form a cluster, lose their leader, and move an address (needs root)
	./varve demo cluster

.PHONY: demo-clustermesh
demo-clustermesh: deps-demo build ## Show how two clusters share a service, and one fails (needs root)
	./varve demo clustermesh

# The programs of Kubernetes and the SQL engines are installed with micromamba, which not every machine has.
MICROMAMBA := $(shell command -v micromamba)
GRPCURL := $(BIN)/grpcurl-$(GRPCURL_VERSION)/bin
RCLONE := $(BIN)/rclone-$(RCLONE_VERSION)/bin
TRAEFIK := $(BIN)/traefik-$(TRAEFIK_VERSION)/bin
PROMETHEUS := $(BIN)/prometheus-$(PROMETHEUS_VERSION)/bin
DUCKDB := $(BIN)/duckdb-$(DUCKDB_VERSION)/bin
TRINO := $(BIN)/trino-$(TRINO_VERSION)/bin

# $(call go_test,SUITE,VARIABLES) runs only the suite gate or long; $(go_test) runs all.
# Tests that call go themselves never get the race detector.
go_test = RAPID_SEED=$(SEED) $(FAST) $(GO) test -json -vet=off -count=1 -timeout $(TEST_TIMEOUT) -p $(TEST_PACKAGES) -parallel $(TEST_PARALLEL) \
  $(if $(FAILFAST),-failfast) $(if $(value RUN),-run '$(value RUN)') \
  -exec 'env -u GOGC CGO_ENABLED=0 $(2) $(if $(1),"$(CURDIR)/hack/suite.sh" $(1) "$(CURDIR)/test")'
# testreport also fails for skipped tests.
TEST_REPORT = $(GO) run ./hack/testreport -repeat 'make $@$(if $(filter-out 1,$(SEED)), SEED=$(SEED))'
TEST_ENV = PATH=$(GRPCURL):$(RCLONE):$(TRAEFIK):$(PROMETHEUS):$(HELM):$(DUCKDB):$$PATH:$(TRINO) VARVE_TEST_BINARY=$(BIN)/test/varve
TEST_TAGS := $(if $(MICROMAMBA),-tags apiserver)
GATE_PACKAGES = $(sort $(shell awk '/^ *[a-z]/ {print "./test/" $$1}' test/gate.txt))
# Slow packages whose tests only compute. They wait for no clock, so they can use the CPU time that agents leave over.
CPU_PACKAGES := $(addprefix $(MODULE)/,internal/audit fsm policy/policytest projections internal/policies/policydiff hack/internal/archtest hack/internal/purity)
# The slowest package starts first, so that it does not run alone at the end.
LONG_PACKAGES := $(if $(filter ./...,$(PKG)),./test/cluster ./test/... $(sort $(shell awk '/^[a-z]/ {print "./" $$1}' test/long.txt)),$(PKG))

# The gate opens the data of the releases, but needs none of their binaries.
test: GATE_ONLY := $(filter ./...,$(PKG)$(if $(value RUN),-run))
# Trino is a large download, and only a long test needs it.
test: WITHOUT_TRINO = $(GATE_ONLY)
test-race: WITHOUT_TRINO := 1

.PHONY: test
test: deps-test vet test-programs ## Run the gate's tests, which test/gate.txt and test/long.txt choose (needs root); PKG=./test/dns RUN=regexp runs any others
	@$(if $(MICROMAMBA),,echo 'The tests against a Kubernetes API server or an SQL engine do not run, since micromamba is missing.')
ifeq ($(PKG)$(value RUN),./...)
	@# The packages below test/ start agents. hack/suite.sh runs them one at a time, and the others run beside them, at lower priorities.
	@# The pipes between the three carry nothing. Unlike &, they let Ctrl-C end all.
	@packages=$$($(GO) list $(TEST_TAGS) ./... | grep -v -e '^$(MODULE)/test/' $(CPU_PACKAGES:%=-e '^%$$')); code=0; { \
	  $(TEST_ENV) nice -n 3 env $(call go_test,gate) $(TEST_TAGS) $$packages >$(BIN)/test/unit.json | \
	    $(TEST_ENV) nice -n 19 env $(call go_test,gate,$(FAST)) $(TEST_TAGS) $(CPU_PACKAGES) >$(BIN)/test/cpu.json | \
	    $(TEST_ENV) $(call go_test,gate) -p 2 $(TEST_TAGS) $(GATE_PACKAGES) || code=1; \
	  cat $(BIN)/test/unit.json $(BIN)/test/cpu.json && exit $$code; \
	} | $(TEST_REPORT)
else
	@$(TEST_ENV) $(go_test) $(TEST_TAGS) $(PKG) | $(TEST_REPORT)
endif

.PHONY: test-long
test-long: deps-test test-programs ## Run the tests that are not in the gate (needs root); PKG and RUN choose some
	@$(TEST_ENV) $(call go_test,long) $(TEST_TAGS) $(LONG_PACKAGES) | $(TEST_REPORT)

.PHONY: test-race
test-race: deps-test deps-race test-programs ## Run the tests of the packages with concurrent code under the race detector (needs root); PKG chooses some
	@packages=$$(hack/race-packages.sh $(TEST_TAGS) $(PKG)); \
	$(TEST_ENV) CGO_ENABLED=1 $(go_test) -race $(TEST_TAGS) $$packages | $(TEST_REPORT)

# Programs that tests need are built before the tests, so that this time does not count against their limits.
.PHONY: test-programs
test-programs: deps-go
	$(FAST) $(GO) build -buildvcs=false -ldflags -w -o $(BIN)/test/varve ./cmd/varve
	@packages=$$($(GO) list $(PKG)); \
	if grep -qE '/internal/kubernetes|/test/(cluster|linux|see)' <<<"$$packages"; then $(if $(MICROMAMBA),test/kube/programs,true); fi; \
	if grep -qE '/test/(cluster|releases)' <<<"$$packages"; then $(if $(GATE_ONLY),true,$(FAST) $(GO) run ./hack/releases); fi; \
	if grep -qE '/test/cluster|/internal/archive' <<<"$$packages"; then $(MAKE) -s $(RCLONE)/rclone; fi; \
	if grep -q /test/cluster <<<"$$packages"; then $(if $(GATE_ONLY),true,$(if $(MICROMAMBA),$(MAKE) -s $(dir $(TRAEFIK))gateway-api,true)); fi; \
	if grep -qE '/cmd/varve/cli|/cmd/varve/internal/manifest|/internal/gitops|/internal/kubernetes' <<<"$$packages"; then $(MAKE) -s $(HELM)/helm; fi; \
	if grep -q /test/dist <<<"$$packages"; then $(if $(GATE_ONLY),true,hack/deps.sh publish && $(MAKE) -s $(HELM)/helm); fi; \
	if grep -qE '/test/(bgp|matrix)' <<<"$$packages"; then $(FAST) $(GO) build -buildvcs=false -ldflags -w -o $(BIN)/test/varve-bgp ./cmd/varve-bgp; fi; \
	if grep -q /test/cluster <<<"$$packages"; then $(if $(GATE_ONLY),true,$(if $(MICROMAMBA),$(MAKE) -s $(PROMETHEUS)/prometheus,true)); fi; \
	if grep -q /test/sql <<<"$$packages"; then $(if $(MICROMAMBA),$(MAKE) -s $(DUCKDB)/duckdb $(if $(WITHOUT_TRINO),,$(TRINO)/trino-server),true); fi; \
	if grep -q /test/docs <<<"$$packages"; then $(MAKE) -s $(GRPCURL)/grpcurl $(BIN)/natsjs/node_modules; fi; \
	if grep -q /test/see <<<"$$packages"; then $(if $(GATE_ONLY),true,$(MAKE) -s $(BIN)/axe/node_modules); fi; \
	if grep -q /test/http <<<"$$packages"; then $(FAST) $(GO) -C test/http/h2spec tool -n h2spec >/dev/null; fi

$(BIN)/natsjs/node_modules: test/docs/testdata/natsjs/package.json test/docs/testdata/natsjs/package-lock.json
$(BIN)/axe/node_modules: test/see/testdata/axe/package.json test/see/testdata/axe/package-lock.json
$(BIN)/natsjs/node_modules $(BIN)/axe/node_modules:
	@hack/deps.sh node
	mkdir -p $(@D) && cp $^ $(@D) && cd $(@D) && npm ci --no-audit --no-fund --ignore-scripts --loglevel=error

$(GRPCURL)/grpcurl:
	hack/program.sh $(@D) grpcurl $(GRPCURL_VERSION) github.com/fullstorydev/grpcurl/cmd/grpcurl

$(RCLONE)/rclone:
	hack/program.sh $(@D) rclone $(RCLONE_VERSION) github.com/rclone/rclone

$(TRAEFIK)/traefik:
	hack/program.sh $(@D) traefik $(TRAEFIK_VERSION) github.com/traefik/traefik/v3/cmd/traefik

# Debian's build cannot discover targets in Kubernetes.
$(PROMETHEUS)/prometheus:
	timeout 600 micromamba create -y -q -p $(dir $(@D)) -c conda-forge prometheus=$(PROMETHEUS_VERSION) >/dev/null

$(DUCKDB)/duckdb:
	timeout 600 micromamba create -y -q -p $(dir $(@D)) -c conda-forge duckdb-cli=$(DUCKDB_VERSION) >/dev/null

$(TRINO)/trino-server:
	timeout 1800 micromamba create -y -q -p $(dir $(@D)) -c conda-forge trino-server=$(TRINO_VERSION) >/dev/null

# The CRDs that Traefik needs.
$(dir $(TRAEFIK))gateway-api: | $(TRAEFIK)/traefik
	cd / && $(GO) mod download sigs.k8s.io/gateway-api@v$(GATEWAY_API_VERSION)
	cp -r --no-preserve=mode "$$($(GO) env GOMODCACHE)/sigs.k8s.io/gateway-api@v$(GATEWAY_API_VERSION)/config/crd/standard" $@

$(HELM)/helm:
	hack/program.sh $(@D) kubernetes-helm $(HELM_VERSION) helm.sh/helm/v3/cmd/helm

.PHONY: test-unit
test-unit: deps-go $(HELM)/helm ## Run the tests that need neither root nor the kernel; PKG chooses some
	@packages=$$(hack/unit-packages.sh $(PKG)); \
	$(go_test) -tags unit $$packages | $(TEST_REPORT)

.PHONY: check
check: check-format check-modules vet check-api $(HELM)/helm ## Find slips before a commit: format, go.mod, vet, the API, archtest and golden files
	$(FAST) $(GO) test -vet=off -count=1 ./hack/internal/archtest
	PATH=$(HELM):$$PATH $(FAST) $(GO) test -vet=off -count=1 -run '^Test(Golden|Manifest|Reference|Transcripts)' \
	  ./internal/hubble ./cmd/varve/cli ./internal/proxy/dns ./fsm ./cmd/varve/internal/manifest ./hack/monitoring ./internal/proxy/l7 ./log ./log/raftlog ./internal/features ./policy ./projections

.PHONY: check-darwin
check-darwin: deps-go ## Check the types of varve for macOS, where it has the commands that need no kernel
	$(FAST) $(GO) run ./hack/typecheck darwin arm64 ./cmd/varve

.PHONY: check-modules
check-modules: deps-go ## Check that go.mod and go.sum of each module are tidy
	@# test/kube/upstream has no go.sum: its go.mod is a template.
	@for module in $(dir $(call sources,go.sum '*/go.sum')); do \
	  $(GO) -C $$module mod tidy -diff || { echo "run: go -C $$module mod tidy" >&2; exit 1; }; \
	done

.PHONY: vet
vet: deps-go ## Vet the code and its tests, with each build tag
	$(FAST) hack/vet.sh $(PKG)

.PHONY: test-vm
test-vm: deps-vm ## Run the kernel tests on Debian's 6.1 and 6.12 in emulated machines, and check that 5.10 refuses clearly; VM=-quick runs fewer, VM="-run=regexp -kernels=bookworm" chooses some
	@# This fails if testreport reports a failed test, or if ./test/vm reports a failed machine.
	@$(GO) run ./test/vm $(VM) | $(GO) run ./hack/testreport -old-kernels

.PHONY: test-guest
test-guest: ## Run the tests that only an emulated machine can run, on Debian's 6.12: IPsec, IPVLAN, bonds, VLANs, and those that set the clock
	$(MAKE) test-vm VM='-guest -icount -kernels=trixie $(VM)'

.PHONY: test-ipsec
test-ipsec: ## Run all tests of IPsec in emulated machines; test-vm has only a short one
	$(MAKE) test-vm VM='-packages=test/cluster -run=TestIPsec -icount $(VM)'

.PHONY: test-kube
test-kube: deps-kube build ## Start a Kubernetes cluster on this machine, and test varve in it (needs root)
	test/kube/run
	test/kube/cattle
	test/kube/control-plane
	test/kube/leaderless
	test/kube/voters
	test/kube/rollback
	test/kube/move
	test/kube/beside
	test/kube/connectivity
	test/kube/sockmap
	test/kube/recorder
	test/kube/teams
	test/kube/switches

.PHONY: test-distro
test-distro: deps-distro build ## Install varve on two emulated machines with Debian 12, and reboot them under traffic (needs root)
	$(GO) test -tags distro -v -count=1 -timeout 2h ./test/distro

.PHONY: test-dist
test-dist: deps-distro dist ## Install, upgrade and remove the .deb under systemd, and run the demo on arm64 (needs root)
	@GO=$(GO) hack/deps.sh dist
	test/dist/package
	test/dist/arm64

.PHONY: test-crash
test-crash: deps-vm ## Kill an emulated machine 20 times while it appends to the log; no acknowledged event may be lost
	$(GO) run ./test/vm -crash $(or $(ROUNDS),20)

.PHONY: fuzz
fuzz: deps-go ## Run each fuzzer for FUZZTIME (default 20s); FUZZ=regexp PKG=./policy/... chooses some
	@$(FAST) hack/fuzz.sh $(or $(FUZZTIME),20s) '$(or $(value FUZZ),.)' $(PKG)

.PHONY: bench
bench: deps-bench build ## Measure varve and comparable programs (needs root); BENCH=moment, quick or long sets how long, ONLY=append,datapath chooses some, RESUME=1 continues
	@mkdir -p $(BIN)
	cd test/bench && $(if $(filter moment,$(BENCH)),$(GO) test . &&) $(GO) build -o $(BIN)/bench .
	$(BIN)/bench run $(if $(BENCH),-plan $(BENCH)) $(if $(ONLY),-only $(ONLY)) $(if $(RESUME),-resume) -varve $(CURDIR)/varve \
	  -out $(or $(BENCH_OUT),test/bench/results.json)

.PHONY: bench-report
bench-report: deps-go ## Write the results of make bench to docs/benchmarks.md
	@mkdir -p $(BIN)
	cd test/bench && $(GO) build -o $(BIN)/bench .
	$(BIN)/bench report -in test/bench/results.json -docs docs

.PHONY: bench-go
bench-go: deps-go ## Run the Go benchmarks; BENCH=regexp PKG=./fsm/... chooses some
	$(GO) test -run '^$$' -bench '$(or $(BENCH),.)' -benchmem $(PKG) | grep -Ev 'no test files|^ok|^PASS'

.PHONY: ui
ui: deps-ui ## Build the web page of `varve ui` from internal/ui/src (needs Node.js 26; the result is committed, so other targets do not)
	@# Remove the downloaded packages at the end.
	cd internal/ui && trap 'rm -rf node_modules' EXIT && npm ci --no-audit --no-fund && npm run check && npm run build

.PHONY: check-ui
check-ui: ui ## Check that the committed web page was built from the current sources
	@changed=$$(git status --porcelain -- internal/ui/dist); \
	if [[ -n $$changed ]]; then printf 'internal/ui/dist differs from its sources; run "make ui" and commit:\n%s\n' "$$changed" >&2; exit 1; fi

.PHONY: manifest
manifest: deps-go $(HELM)/helm ## Write values, schema and flags of the Helm chart from the settings, deploy/kubernetes/varve.yaml from the chart, and monitoring.yaml
	PATH=$(HELM):$$PATH WRITE_MANIFEST=1 $(FAST) $(GO) test -vet=off -count=1 -run '^TestManifest' ./cmd/varve/internal/manifest
	$(GO) run ./hack/monitoring

.PHONY: reference
reference: deps-go ## Write the generated pages in docs/reference from the code
	WRITE_REFERENCE=1 $(FAST) $(GO) test -vet=off -count=1 -p 1 -run '^TestReference' \
	  ./internal/hubble ./cmd/varve/cli ./internal/proxy/dns ./cmd/varve/internal/manifest ./internal/proxy/l7 ./log ./internal/features ./internal/kubernetes

.PHONY: generate
generate: proto bpf ## Regenerate protobuf code and BPF objects

.PHONY: proto
proto: deps-generate ## Generate Go from the protobuf files
	@mkdir -p $(BIN)
	$(GO) build -o $(BIN)/ google.golang.org/protobuf/cmd/protoc-gen-go connectrpc.com/connect/cmd/protoc-gen-connect-go github.com/planetscale/vtprotobuf/cmd/protoc-gen-go-vtproto ./hack/protoc-gen-kinds
	PATH=$(BIN):$$PATH protoc -I . --go_out=. --go_opt=paths=source_relative --kinds_out=. \
	  --go-vtproto_out=. --go-vtproto_opt=paths=source_relative,features=marshal+unmarshal+unmarshal_unsafe+size log/eventpb/event.proto
	PATH=$(BIN):$$PATH protoc -I . --go_out=. --go_opt=paths=source_relative \
	  --connect-go_out=. --connect-go_opt=paths=source_relative api/varve/v1/*.proto
	PATH=$(BIN):$$PATH protoc -I . --go_out=. --go_opt=paths=source_relative internal/flows/flowpb/flow.proto api/findingpb/finding.proto
	PATH=$(BIN):$$PATH protoc -I . --go_out=. --go_opt=paths=source_relative \
	  --connect-go_out=. --connect-go_opt=paths=source_relative api/hubble/*/*.proto
	@# Faster encoding, without reflection, for the messages of appends.
	PATH=$(BIN):$$PATH protoc -I . --go-vtproto_out=. --go-vtproto_opt=paths=source_relative,features=marshal+unmarshal+size \
	  api/varve/v1/guard.proto api/varve/v1/log.proto api/varve/v1/moment.proto api/varve/v1/policy.proto

.PHONY: bpf
bpf: deps-generate ## Compile the BPF programs
	BPF2GO_CC=$(CLANG) BPF2GO_STRIP=llvm-strip-19 $(GO) generate ./bpf/...

.PHONY: check-generated
check-generated: generate ## Check that the committed generated files were made from the current sources
	@changed=$$(git status --porcelain -- $(GENERATED)); \
	if [[ -n $$changed ]]; then \
	  git --no-pager diff --stat -- $(GENERATED); \
	  printf 'the committed generated files are out of date; run "make generate" and commit:\n%s\n' "$$changed" >&2; exit 1; \
	fi; echo "generated files are up to date"

BUF := $(BIN)/buf-$(BUF_VERSION)/bin/buf

.PHONY: check-api
check-api: deps-go $(BUF) ## Check that the protobuf files, and the names in the manual of the last release, are still there
	git archive $(LAST_RELEASE) '*.proto' | $(BUF) breaking --against '-#format=tar' --against-config buf.yaml
	$(FAST) $(GO) test -vet=off -count=1 ./hack/internal/promise

$(BUF):
	hack/program.sh $(@D) buf $(BUF_VERSION) github.com/bufbuild/buf/cmd/buf

GOLANGCI_LINT := $(BIN)/golangci-lint-$(GOLANGCI_LINT_VERSION)/bin/golangci-lint
ACTIONLINT := $(BIN)/actionlint-$(ACTIONLINT_VERSION)/bin/actionlint

.PHONY: lint
lint: deps-go $(GOLANGCI_LINT) $(ACTIONLINT) ## Check the workflow and the pure packages, and run the linters in .golangci.yml on new files
	$(ACTIONLINT) .github/workflows/*.yml examples/ci/*.yml
	$(GO) test ./hack/internal/purity -vet=off -count=1 -run TestPurePackages
	$(FAST) hack/lint.sh $(LINT_SINCE) $(GOLANGCI_LINT) --build-tags guest,apiserver,distro

$(ACTIONLINT):
	hack/program.sh $(@D) actionlint $(ACTIONLINT_VERSION) github.com/rhysd/actionlint/cmd/actionlint

$(GOLANGCI_LINT):
	hack/program.sh $(@D) golangci-lint $(GOLANGCI_LINT_VERSION) github.com/golangci/golangci-lint/v2/cmd/golangci-lint

.PHONY: fmt
fmt: deps-go deps-format ## Format Go and C
	@gofmt -w $(GO_SOURCES)
	@$(CLANG_FORMAT) -i $(C_SOURCES)

.PHONY: check-format
check-format: deps-go deps-format ## Check the format of Go and C
	@files=$$(gofmt -l $(GO_SOURCES)); \
	if [[ -n $$files ]]; then printf 'these files are not formatted; run "make fmt":\n%s\n' "$$files" >&2; exit 1; fi
	@$(CLANG_FORMAT) --dry-run --Werror $(C_SOURCES) || { echo 'run "make fmt"' >&2; exit 1; }

.PHONY: clean
clean: ## Remove the built files
	rm -rf varve varve-cni varve-bgp $(BIN)

.PHONY: deps
deps: deps-test deps-race deps-vm deps-generate deps-format ## Install missing packages for all targets (Debian, needs root)

.PHONY: deps-go deps-race deps-demo deps-test deps-vm deps-distro deps-kube deps-bench deps-generate deps-format deps-ui
deps-go:
	@GO=$(GO) hack/deps.sh go
deps-race:
	@GO=$(GO) hack/deps.sh go race
deps-demo:
	@GO=$(GO) hack/deps.sh go root
deps-test:
	@GO=$(GO) hack/deps.sh go root net disk dns http bgp browser networkd
deps-vm:
	@GO=$(GO) hack/deps.sh go net bgp vm
deps-distro:
	@GO=$(GO) hack/deps.sh go root disk vm distro
deps-kube:
	@GO=$(GO) hack/deps.sh go root net kube
deps-bench:
	@GO=$(GO) hack/deps.sh go root net peers vm
	@$(if $(MICROMAMBA),test/kube/programs,echo 'The benchmark leaves out kube-proxy, since micromamba is missing.')
deps-generate:
	@GO=$(GO) hack/deps.sh go generate
deps-format:
	@hack/deps.sh format
deps-ui:
	@hack/deps.sh ui
