# Berth: every target makes what it needs. `make help` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
.DELETE_ON_ERROR:

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
UV := $(BIN)/uv
# A company's own certificate authority is in the system's store, if anywhere.
export UV_SYSTEM_CERTS ?= true
# uv installs no bytecode. Without a cache, every process that a test starts compiles all its imports again.
unexport PYTHONDONTWRITEBYTECODE
LISTEN ?= 127.0.0.1:50051
CLUSTER ?= examples/quickstart.yaml

GOLDEN ?= check
ROUNDS ?= 50
WORLDS ?= 1500
# Soaks draw new seeds, and print them. HISTORIES and BERTH_SEED repeat a run.
HISTORIES ?= $(shell first=$$((RANDOM * 20000)); echo $$first-$$((first + 19999)))
NEW_SEED := BERTH_SEED=$${BERTH_SEED:-random}
INPUTS ?= 100000
WORKERS ?= $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) + 2)))
GRPCURL_VERSION := v1.9.3

.PHONY: help
help: ## List the targets
	@printf '%s\n' "start here" \
	  "  make run            Serve the example cluster until Ctrl-C, and suggest what to ask" \
	  "  make test           Run the quick tests, which need nothing but Python" \
	  "  make lint           Check format, types, layers, generated code and compatibility" \
	  "  make format         Format the code" \
	  "  make test-all       Also run the tests that need Kubernetes" \
	  "  make bench          Run the benchmarks"
	@awk -F ':.*## ' \
	  '/^# --- / { gsub(/^# --- | -+$$/, ""); printf "\n%s\n", $$0 } \
	   /^[a-z0-9.-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))
	@echo
	@echo "Variables: PYTHON=$(PYTHON) LISTEN=$(LISTEN) CLUSTER=$(CLUSTER) GOLDEN=check|update ROUNDS=$(ROUNDS) WORLDS=$(WORLDS) INPUTS=$(INPUTS) WORKERS=$(WORKERS)"

# --- environment -------------------------------------------------------------------------------------------------

$(BIN)/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' \
	  || { echo "berth needs Python 3.11 or newer; $(PYTHON) is $$($(PYTHON) -V 2>&1). Set PYTHON=..." >&2; exit 1; }
	@echo "creating $(VENV)"
	@$(PYTHON) -m venv $(VENV)

$(UV): | $(BIN)/python
	@echo "installing uv into $(VENV)"
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check uv

# uv names each large download as it begins and ends. Its closing list of all packages would fill the screen.
PROGRESS := 2>&1 | grep --line-buffered -v '^ [-+~] '

# What make run needs: the packages of the image, without those of the tests and the manual.
$(VENV)/.runnable: requirements/server.lock pyproject.toml | $(UV)
	@echo "installing the server into $(VENV)"
	@$(UV) pip install --python $(BIN)/python --require-hashes -r requirements/server.lock $(PROGRESS)
	@$(UV) pip install --quiet --python $(BIN)/python --no-deps --build-constraint requirements/dev.lock --editable .
	@touch $@

$(VENV)/.installed: requirements/dev.lock pyproject.toml | $(UV)
	@echo "installing the server and the tools for development into $(VENV)"
	@$(UV) pip sync --python $(BIN)/python --require-hashes requirements/dev.lock $(PROGRESS)
	@$(UV) pip install --quiet --python $(BIN)/python --no-deps --no-build-isolation --editable .
	@# Where Python may not write bytecode, each run of doctor would compile this package for seconds.
	@$(BIN)/python -m compileall -q $(VENV)/lib/*/site-packages/kubernetes_asyncio
	@touch $@ $(VENV)/.runnable

.PHONY: venv
venv: $(VENV)/.installed ## Make the virtual environment from the lock
	@:

# Each lock, and what it is made from. Those of the image hold what the first one holds, and less.
COMPILE := $(UV) pip compile --quiet --universal --generate-hashes --no-annotate --no-header
LOCKS := requirements/dev.lock requirements/proto.lock requirements/server.lock requirements/build.lock requirements/mutation.lock
FROM_requirements/dev.lock := --all-extras pyproject.toml
FROM_requirements/proto.lock := requirements/proto.in
FROM_requirements/server.lock := --extra server --extra cli --extra devices --extra otel --constraint requirements/dev.lock pyproject.toml
FROM_requirements/build.lock := --constraint requirements/dev.lock requirements/build.in
FROM_requirements/mutation.lock := --constraint requirements/dev.lock --group mutation

.PHONY: lock
lock: | $(UV) ## Resolve all locks anew (no registry addresses inside)
	@$(foreach lock,$(LOCKS),$(COMPILE) $(FROM_$(lock)) --output-file $(lock) &&) true

.PHONY: lock-check
lock-check: venv ## Fail when a lock no longer satisfies what it was made from
	@$(foreach lock,$(LOCKS),copy=$$(mktemp); cp $(lock) $$copy; $(COMPILE) $(FROM_$(lock)) --output-file $$copy; \
	  cmp -s $(lock) $$copy || { echo "$(lock) is out of date: run make lock" >&2; rm -f $$copy; exit 1; }; rm -f $$copy;)

# --- generated code ----------------------------------------------------------------------------------------------

.venv-proto/.installed: requirements/proto.lock | $(VENV)/.installed
	@$(PYTHON) -m venv .venv-proto
	@$(UV) pip sync --quiet --python .venv-proto/bin/python --require-hashes requirements/proto.lock
	@touch $@

# $(call generate,DIRECTORY): what proto/ gives, into DIRECTORY/berth/v1. api.binpb has the comments, for reflection.
define generate
mkdir -p $(1)/berth/v1 && \
PATH="$(CURDIR)/.venv-proto/bin:$$PATH" .venv-proto/bin/python -m grpc_tools.protoc -I proto \
  --include_source_info --descriptor_set_out=$(1)/berth/v1/api.binpb \
  --python_out=$(1) --grpc_python_out=$(1) --mypy_out=quiet:$(1) --mypy_grpc_out=quiet,only_async:$(1) proto/berth/v1/*.proto \
  && find $(1)/berth/v1 -name '*_pb2_grpc.*' ! -name '*_service_pb2_grpc.*' -delete
endef

.venv-proto/.go-plugins: go/go.mod | .venv-proto/.installed
	@command -v go > /dev/null || { echo "the Go stubs are generated with Go: see https://go.dev/dl" >&2; exit 1; }
	@GOTOOLCHAIN=auto go -C go build -trimpath -o "$(CURDIR)/.venv-proto/bin/" tool
	@touch $@

# $(call generate-go,DIRECTORY): the same for Go, into DIRECTORY/berthv1.
GO_OPTIONS := module=berth.dev/go $(patsubst proto/%,M%=berth.dev/go/berthv1,$(wildcard proto/berth/v1/*.proto))
define generate-go
PATH="$(CURDIR)/.venv-proto/bin:$$PATH" .venv-proto/bin/python -m grpc_tools.protoc -I proto \
  --go_out=$(1) --go-grpc_out=$(1) $(GO_OPTIONS:%=--go_opt=%) $(GO_OPTIONS:%=--go-grpc_opt=%) proto/berth/v1/*.proto
endef

.PHONY: proto
proto: .venv-proto/.installed .venv-proto/.go-plugins ## Regenerate the Python and Go stubs, the blocking client, and the reference in docs/api
	@rm -f client/berth/v1/*_pb2* go/berthv1/*.pb.go
	@$(call generate,client)
	@$(call generate-go,go)
	@$(BIN)/python -m tools.generators.sync_calls
	@$(BIN)/python -m tools.reference

.PHONY: proto-check
proto-check: .venv-proto/.installed .venv-proto/.go-plugins ## Fail when the generated code is not what proto/ gives
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; $(call generate,"$$fresh"); $(call generate-go,"$$fresh"); \
	  diff -rq -x __init__.py -x __pycache__ "$$fresh/berth/v1" client/berth/v1 && diff -rq "$$fresh/berthv1" go/berthv1 \
	  || { echo "the stubs are out of date: run make proto and commit them" >&2; exit 1; }
	@$(BIN)/python -m tools.generators.sync_calls --check
	@$(BIN)/buf lint

# It follows proto-check, which compiles the same packages.
.PHONY: go-check
go-check: proto-check ## Fail when gofmt or go vet has a finding in go/
	@found=$$(gofmt -l go); test -z "$$found" || { echo "run gofmt -w on $$found" >&2; exit 1; }
	@GOTOOLCHAIN=auto go -C go vet -trimpath ./...

# --- image -------------------------------------------------------------------------------------------------------

IMAGE_PYTHON := 3.13
BASE ?= docker.io/library/python:$(IMAGE_PYTHON)-slim-bookworm
IMAGE ?= localhost/berth-server:dev
VERSION = $(shell sed -n 's/^version = "\([^"]*\)".*/\1/p' pyproject.toml)
REVISION = $(shell cat client/berth/REVISION 2> /dev/null || git describe --always --dirty --abbrev=40 --exclude='*')

.PHONY: package-index
package-index:
	@apt-get update -qq

.PHONY: packages
packages: package-index ## Install the Debian packages for the image, the test node and the browser tests; needs root
	@DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
	  buildah podman runc mmdebstrap containerd containernetworking-plugins dnsmasq-base iproute2 iptables \
	  chromium chromium-driver fonts-inter > /dev/null

.PHONY: image
image: ## Build IMAGE on BASE with buildah; BUILD_FLAGS go to it
	@buildah bud --quiet --build-arg BASE=$(BASE) --build-arg REVISION=$(REVISION) $(BUILD_FLAGS) --tag $(IMAGE) . > /dev/null
	@echo "built $(IMAGE)"

# --- release -----------------------------------------------------------------------------------------------------

DIST = dist/$(VERSION)

.PHONY: release
release: IMAGE = localhost/berth-server:$(VERSION)
release: venv ## Build the files of a release in dist/VERSION, from a clean tree; publishes nothing (see RELEASING.md)
	@changes=$$(git status --short); test -z "$$changes" \
	  || { printf 'a release needs a clean tree: commit or remove these changes\n%s\n' "$$changes" >&2; exit 1; }
	@$(BIN)/pytest -q -n 0 tests/unit/docs/test_version.py
	@$(MAKE) --no-print-directory image IMAGE=$(IMAGE)
	@rm -f $(DIST)/berth[-_]* $(DIST)/SHA256SUMS
	@$(BIN)/python -m hatchling build --directory $(DIST) > /dev/null
	@helm=$$($(BIN)/python -m testkit.chart.binaries | grep '/helm$$'); "$$helm" package charts/berth --destination $(DIST) > /dev/null
	@buildah push --quiet $(IMAGE) docker-archive:$(DIST)/berth-server-$(VERSION).tar:berth-server:$(VERSION)
	@container=$$(buildah from $(IMAGE)); trap 'buildah rm $$container > /dev/null' EXIT; \
	  buildah run --isolation chroot $$container cat /opt/berth/sbom.cdx.json > $(DIST)/berth-server-$(VERSION).cdx.json
	@cd $(DIST) && sha256sum berth[-_]* | tee SHA256SUMS

.PHONY: test-release
test-release: node-tools ## Use only the files of make release: install the wheel, and install and upgrade on the test node
	@$(BIN)/python -m testkit.node.released

# --- in a cluster ------------------------------------------------------------------------------------------------

.PHONY: chart-docs
chart-docs: venv ## Regenerate the table of values in charts/berth/README.md
	@$(BIN)/python -m tools.generators.chart_values

# Build kubelet and kube-proxy for the test node.
.PHONY: node-tools
node-tools: apiserver helm grpcurl
	@$(BIN)/python -m testkit.node.binaries

.PHONY: node
node: node-tools ## Install, break, upgrade and remove the chart on a real one-node cluster; needs root and make packages
	@$(BIN)/python -m testkit.node.launch -m pytest -xvs --no-header tests/node/$(or $(SCENARIO),scenario).py

.PHONY: node-shell
node-shell: node-tools ## Open a shell on that cluster, with the image imported; leaving it removes the cluster
	@$(BIN)/python -m testkit.node.launch -m testkit.node.daemons

# --- checks ------------------------------------------------------------------------------------------------------

.PHONY: lint
lint: venv ## Format, lint, types, layers, spelling, generated code, lock, compatibility, links
	@$(BIN)/ruff format --check --quiet . || { echo "run make format" >&2; exit 1; }
	@$(BIN)/ruff check --quiet .
	@$(BIN)/python -m tools.density
	@said=$$($(BIN)/lint-imports --no-logo 2>&1) || { echo "$$said"; exit 1; }
	@$(BIN)/codespell
	@$(MAKE) --no-print-directory --jobs=2 types go-check lock-check compat docs
	@echo "lint: ok"

.PHONY: types
types: venv ## Check the types of the source
	@$(BIN)/mypy --no-error-summary

.PHONY: docs
docs: venv ## Build the manual as a site in build/site; fails on a broken link
	@NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict 2>&1 | { grep -v '^INFO' || true; }

.PHONY: docs-update
docs-update: venv ## Rewrite the manual's copies of examples and of the version, and the outputs of its berth commands
	@GOLDEN=update $(BIN)/pytest -q -n 0 tests/unit/docs

.PHONY: diagrams
diagrams: ## Draw docs/images/*.dot as SVG; needs Graphviz
	@for source in docs/images/*.dot; do dot -Tsvg "$$source" -o "$${source%.dot}.svg"; done

.PHONY: compat
compat: venv ## Fail when something of the last release was removed or changed, and no reason is given
	@$(BIN)/python -m tools.compat

.PHONY: compat-rebase
compat-rebase: venv ## At a release: make this checkout the baseline; with SURFACE=dump, record the schema of dumps
	@$(BIN)/python -m tools.compat --rebase $(SURFACE)

.PHONY: format
format: venv ## Format the code
	@$(BIN)/ruff check --quiet --fix . || true
	@$(BIN)/ruff format --quiet .

# The tests that make test leaves out.
HEAVY := (slow or costly or cluster or programs)
# The tests that only a target of their own runs.
APART := (kubernetes_1_37 or long_wait or mpi_operator or neighbours)

.PHONY: test
test: venv ## The quick tests, which need nothing but Python
	@$(BIN)/pytest -q -n auto -m "not $(HEAVY)"

.PHONY: test-all
test-all: test-programs test test-four-calls test-wheel demo test-newest test-lowest test-heavy ## Everything at full size, with the image, the test node, other Pythons and Kubernetes' suites; prints first what it will build

# The heavy tests in these folders run on the real clock and often wait, so there are more workers than cores. A file
# stays on one worker, which sets up its fixtures once.
WAITING_TESTS := tests/chart tests/cluster tests/e2e tests/endurance tests/image tests/node
# These only compute, in the time that is left. Their low priority would starve a test that waits for a process.
COMPUTING_TESTS := tests/machine tests/mutants tests/oracle tests/property
# These time a failover, or keep an API server busy while heartbeats must get through. Beside the other clusters, they
# would measure how long their processes wait for a core.
FAILOVER := tests/cluster/test_leadership.py::test_leaders_fail
ALONE := $(FAILOVER) tests/cluster/test_gangs.py::test_a_gang_of_a_thousand \
  tests/cluster/test_placement.py::test_two_thousand_runs
HEAVY_TESTS := $(BIN)/pytest -q -m "$(HEAVY) and not $(APART)"

.PHONY: test-heavy test-waiting test-computing
test-heavy: test-programs ## The long random runs and the cluster, chart, image and node tests
	@$(MAKE) --no-print-directory --keep-going --jobs=2 test-waiting test-computing

# The Go programs trade memory for CPU time.
test-waiting: export GOGC := 400
test-waiting: venv
	@$(HEAVY_TESTS) -n $(WORKERS) --dist loadfile --no-loadscope-reorder $(ALONE:%=--deselect=%) $(WAITING_TESTS)
	@$(HEAVY_TESTS) -n 0 $(ALONE)
	@$(HEAVY_TESTS) -n auto --dist worksteal --timeout 1800 $(addprefix --ignore=,$(WAITING_TESTS) $(COMPUTING_TESTS))

# One of these can get almost no CPU time until the tests of test-waiting end, so its timeout must outlast them.
test-computing: venv
	@said=$$(nice -n 10 $(HEAVY_TESTS) -n auto --dist worksteal --timeout 3600 $(COMPUTING_TESTS) 2>&1) && code=0 || code=$$?; echo "$$said"; exit $$code

# The longest of these computes for minutes, and CI gives it half a core. The default timeout would take it for hung.
.PHONY: test-random
test-random: venv ## A part of each long random test
	@$(HEAVY_TESTS) -n auto --dist worksteal --timeout 900 -p testkit.first_cases tests/machine tests/oracle tests/property

.PHONY: test-four-calls
test-four-calls: venv ## The quick tests of placement, with a driver that calls Filter, Score and Reserve in place of Plan
	@$(BIN)/pytest -q -n auto -m "not $(HEAVY)" -p testkit.four_calls tests/unit/placement

# Berth's main job on a real API server: Runs, Pods, gangs, callers, a failover, and the chart.
MAIN := tests/chart $(patsubst %,tests/cluster/test_%.py,design lifecycle shares rescue_policy pods groups gang_lifecycle waiting group_service leadership chart)
MAIN += $(patsubst %,'tests/cluster/test_silent_links.py::test_a_silent_link[%]',standby-to-api-server standby-to-leader handover)
MAIN += 'tests/cluster/test_guard.py::test_no_task_session_or_workflow_fails_or_hangs[roll_out]'

.PHONY: main-programs test-main
main-programs: apiserver apiserver-1.34 helm promtool

test-main: export GOGC := 400
test-main: main-programs ## Runs, Pods, gangs, callers, a failover and the chart on a real API server
	@$(HEAVY_TESTS) -n $(WORKERS) --dist loadfile --no-loadscope-reorder --deselect=$(FAILOVER) $(MAIN)
	@$(HEAVY_TESTS) -n 0 $(FAILOVER)

.PHONY: test-1.37
test-1.37: apiserver apiserver-1.37 ## The tests that need Kubernetes 1.37: its recorded verdicts, and upgrades to 1.38
	@$(BIN)/pytest -q -m kubernetes_1_37 tests/cluster

.PHONY: test-mpi-operator
test-mpi-operator: apiserver apiserver-1.34 ## Build Kubeflow's MPI operator with Go, and schedule its gangs on 1.34 and 1.38
	@$(BIN)/python -m testkit.cluster.mpi_operator
	@$(BIN)/pytest -q -n 0 tests/cluster/test_mpi_operator.py

# Karpenter listens on all addresses, so the tests get a network namespace that has only loopback.
.PHONY: test-neighbours
test-neighbours: apiserver ## Build Kueue, Karpenter, JobSet, LeaderWorkerSet and KubeRay, and run gangs with them, or only the tests that match ONLY
	@$(BIN)/python -m testkit.neighbours.binaries
	@unshare --map-root-user --net sh -ec 'ip link set lo up; $(BIN)/pytest -q -n 2 -k "$(ONLY)" tests/cluster/test_kueue_and_karpenter.py tests/cluster/test_operators.py tests/cluster/test_kuberay.py'

# The batches mostly wait, so each gets a worker, however many cores there are.
.PHONY: test-upstream
test-upstream: upstream-suite helm ## Kubernetes' own [sig-scheduling] e2e specs, with Berth as the only scheduler (6 minutes)
	@$(BIN)/pytest -v -n 7 tests/cluster/test_upstream.py

# ONLY reaches the shell as a variable, because its regular expressions may contain any character.
.PHONY: test-integration
test-integration: apiserver ## Kubernetes' own integration tests with Berth as the scheduler, or those in ONLY; CONTROL=1 runs kube-scheduler
	@$(BIN)/python -m testkit.cluster.integration $(if $(CONTROL),--control) $(if $(JOBS),--jobs $(JOBS)) "$${ONLY:-}"

.PHONY: test-programs
test-programs: venv ## Print which programs of test-all are missing, then build or install them
	@$(BIN)/python -m testkit.programs.prepare

# Build etcd and the control plane of 1.38 with Go (12 minutes, once), or find them in KUBEBUILDER_ASSETS.
.PHONY: apiserver
apiserver: venv
	@$(BIN)/python -m testkit.cluster.binaries

# The same for 1.37, or find them in KUBEBUILDER_ASSETS_1_37.
.PHONY: apiserver-1.37
apiserver-1.37: venv
	@$(BIN)/python -m testkit.cluster.binaries 1.37

# Install Kubernetes 1.34 from conda-forge with micromamba, or find it in KUBEBUILDER_ASSETS_1_34.
.PHONY: apiserver-1.34
apiserver-1.34: venv
	@$(BIN)/python -m testkit.cluster.binaries 1.34

# Build the [sig-scheduling] specs of Kubernetes' e2e suite with Go.
.PHONY: upstream-suite
upstream-suite: apiserver
	@$(BIN)/python -m testkit.cluster.upstream

# Build Kubernetes' integration tests of its scheduler with Go.
.PHONY: integration-suite
integration-suite: apiserver
	@$(BIN)/python -m testkit.cluster.integration --build

# Install helm and kubectl from conda-forge with micromamba, or find them on the PATH.
.PHONY: helm
helm: venv
	@$(BIN)/python -m testkit.chart.binaries

# Installing the package of Prometheus would start its server.
$(BIN)/prometheus: | $(VENV)/.installed
	@command -v apt-get > /dev/null || { echo "promtool, which tests alerts, comes with Prometheus: put it on the PATH" >&2; exit 1; }
	@folder=$$(mktemp -d); trap 'rm -rf "$$folder"' EXIT; cd "$$folder" && apt-get download -qq -o APT::Sandbox::User=root prometheus > /dev/null \
	  && dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x ./usr/bin/promtool ./usr/bin/prometheus && mv usr/bin/* $(CURDIR)/$(BIN)

# Take promtool and the server, which test the alerts, out of Debian's package of Prometheus.
.PHONY: promtool
promtool: $(BIN)/prometheus
	@:

.PHONY: test-fast
test-fast: venv ## The tests of make test that start no server process
	@$(BIN)/pytest -q -n auto -m "not ($(HEAVY) or e2e)"

.PHONY: mutants
mutants: venv ## Draw COUNT mutants of the folders in PACKAGE, and print those that the quick TESTS miss; SEED repeats a draw
	@test -n "$(PACKAGE)" || { echo "name a folder, as in: make mutants PACKAGE=server/berth_server/queue" >&2; exit 1; }
	@$(UV) run --quiet --no-project --python $(BIN)/python --with-requirements requirements/mutation.lock \
	  python -m testkit.mutation $(PACKAGE) $(COUNT:%=--count %) $(SEED:%=--seed %) $(if $(TESTS),--tests $(TESTS))

.PHONY: rules-docs
rules-docs: venv ## Regenerate docs/generated/scheduler-rules.md and the known fields from Kubernetes' sources; needs Go
	@$(BIN)/python -m tools.generators.scheduler_rules
	@$(BIN)/python -m tools.generators.manifest_fields

.PHONY: test-pythons
test-pythons: venv ## The fast tests on every other Python of this machine, from 3.11 on
	@$(BIN)/python -m testkit.programs.pythons

.PHONY: test-newest
test-newest: venv ## The first case of each unit test on the newest of them
	@$(BIN)/python -m testkit.programs.pythons --newest

.PHONY: test-lowest
test-lowest: venv ## The same tests with the lowest version of each dependency that pyproject.toml allows
	@$(BIN)/python -m testkit.programs.pythons --lowest

.PHONY: test-wheel
test-wheel: venv ## Install into empty environments with pip and the docs' own lines, and use it as a new user does
	@$(BIN)/python -m testkit.e2e.wheel

.PHONY: ci
ci: ## What CI runs for each change: lint, test, test-wheel, demo, test-four-calls, test-random and test-main
	@.ci/run

# --- long runs: docs/contributing describes each NAME ------------------------------------------------------------

# $(call named,TARGET,DEFAULT): the command in the variable TARGET.NAME, or an error that lists the names.
names = $(sort $(patsubst $(1).%,%,$(filter $(1).%,$(.VARIABLES))))
named = $(or $($(1).$(or $(NAME),$(2))),$(error choose NAME= from: $(call names,$(1))))
# Only the command line sets NAME: some systems export the name of the host under it.
NAME :=
WITH_APISERVER := $(BIN)/python -m testkit.cluster.binaries > /dev/null &&

soak.machine = $(BIN)/python -m testkit.machine $(HISTORIES)
soak.busy = first=$$((RANDOM * 100)); $(BIN)/python -m testkit.busy $$first-$$((first + 99))
soak.gangs = first=$$((RANDOM * 100)); $(BIN)/python -m testkit.busy $$first-$$((first + 49)) gangs
soak.setups = first=$$((RANDOM * 100)); for setup in all-pods training; do \
  $(BIN)/python -m testkit.busy $$first-$$((first + 24)) $$setup; done
soak.random = $(NEW_SEED) $(BIN)/pytest -q -n auto -m "not (cluster or programs)" tests/unit tests/property
soak.workspaces = $(BIN)/python -m testkit.kruntimes.stories $$((RANDOM * 2000)) 2000
soak.fuzz = $(BIN)/python -m testkit.soaks.fuzz $(INPUTS)
soak.drivers = $(NEW_SEED) BERTH_KILLS=100 $(BIN)/pytest -q -n 0 tests/e2e/test_driving.py
soak.leader = $(WITH_APISERVER) $(BIN)/python -m testkit.soaks.leader $(ROUNDS)
soak.day = $(WITH_APISERVER) $(BIN)/python -m testkit.soaks.day
soak.churn = $(WITH_APISERVER) $(BIN)/python -m testkit.soaks.churn $(or $(DURATION),600) $(BESIDE:%=--beside %) $${BERTH_SEED:+--seed $$BERTH_SEED}
soak.lives = $(WITH_APISERVER) $(BIN)/python -m testkit.soaks.lives 300 --seed $${BERTH_SEED:-$$RANDOM}
soak.harm = $(WITH_APISERVER) $(BIN)/python -m testkit.soaks.lives 150 --rounds 6 --seed $${BERTH_SEED:-$$RANDOM} \
  --earlier "$${EARLIER:?set it to the berth-server of a release}"

.PHONY: soak
soak: venv ## Run a long test with a new seed: NAME=machine (the default), busy, gangs, setups, random, workspaces, fuzz, drivers, leader, day, churn, lives or harm
	@$(call named,soak,machine)

bench.parts = $(BIN)/python -m benchmarks $(ONLY:%=--only %)
bench.runs = $(WITH_APISERVER) $(BIN)/python -m benchmarks.real_cluster.runs $(KR_SCHEDULER:%=--kruntimes %) $(ONLY)
bench.headline = $(WITH_APISERVER) $(BIN)/python -m benchmarks.lived_in.headline
bench.full-size = $(WITH_APISERVER) $(BIN)/python -m benchmarks.lived_in.full_size
bench.lived-in = $(WITH_APISERVER) $(BIN)/python -m benchmarks.lived_in
bench.peers = mkdir -p build && $(WITH_APISERVER) $(BIN)/python -m benchmarks.peers --chart build/peers.svg
bench.gangs = $(WITH_APISERVER) $(BIN)/python -m benchmarks.peers.gang_backlog $(WAITING:%=--waiting %) \
  $(DURATION:%=--seconds %) $(SEED:%=--seed %)
bench.waits = $(BIN)/python -m benchmarks.waits $(ONLY:%=--only %) $(SEEDS:%=--seeds %) $(NODES:%=--nodes %) \
  $(if $(TRACE),--trace "$(TRACE)") $(if $(CONFIG),--config "$(CONFIG)")
bench.days = $(BIN)/python -m benchmarks.days $(ONLY:%=--only %) $(AGAINST:%=--against %) $(SAVE:%=--save %) \
  $(UIDS:%=--uids %) $(PROCESSES:%=--workers %) $(if $(KRUNTIMES),--kruntimes) $(if $(RULES),--rules) $(WITHOUT:%=--without %)
bench.growth = $(BIN)/python -m benchmarks.growth $(if $(ONLY),--only "$(ONLY)") $(GROW:%=--grow %)
# conda-forge builds Python with PGO and LTO, as Docker does for the image's base.
bench.published = python=$$($(BIN)/python -m testkit.programs.conda python=$(IMAGE_PYTHON))/python && $(WITH_APISERVER) \
  $(MAKE) --no-print-directory venv VENV=.venv-pythons/image PYTHON=$$python \
  && .venv-pythons/image/bin/python -m benchmarks.published $(AGAIN:%=--again %)
bench.sizing = $(WITH_APISERVER) $(BIN)/python -m benchmarks.real_cluster.sizing
bench.workflow = $(WITH_APISERVER) $(BIN)/python -m benchmarks.real_cluster.large_workflow

.PHONY: bench
bench: venv ## Measure: NAME=parts (the default), runs, gangs, waits, days, growth, headline, full-size, lived-in, peers, sizing, workflow or published
	@$(call named,bench,parts)

agree.groups = $(WITH_APISERVER) $(NEW_SEED) BERTH_GROUP_WORLDS=$(WORLDS) $(BIN)/pytest -q -n 0 tests/cluster/test_group_agreement.py
agree.realistic = $(WITH_APISERVER) $(NEW_SEED) BERTH_REALISTIC_WORLDS=300 $(BIN)/pytest -q -n 0 tests/cluster/test_realistic_agreement.py
# SEED draws other upgrades, and OTHER is a second berth to ask.
agree.gate = $(WITH_APISERVER) $(BIN)/python -m testkit.chart.binaries \
  && $(BIN)/python -c 'from testkit.neighbours.binaries import TOOLS; TOOLS.build()' \
  && unshare --map-root-user --net sh -ec 'ip link set lo up; $(BIN)/python -m testkit.cluster.forecasts $(or $(SEED),50917) 100 build/forecasts helm $(OTHER)'

.PHONY: agree
agree: venv ## Compare random cases with the real program: NAME=groups or realistic (kube-scheduler), or gate (Helm)
	@$(call named,agree)

# --- try it ------------------------------------------------------------------------------------------------------

.PHONY: demo
demo: venv ## Serve the quickstart once, and compare the outcome with its golden file (GOLDEN=update rewrites it)
	@$(BIN)/python examples/demo.py --golden $(GOLDEN)

.PHONY: run
run: $(VENV)/.runnable ## Serve the living quickstart cluster on LISTEN until Ctrl-C, and suggest what to ask
	@exec $(BIN)/berth-server serve --cluster $(CLUSTER) --play --listen $(LISTEN) --welcome

.PHONY: screenshots
screenshots: venv ## Regenerate the pictures of berth ui and berth history in docs/images; needs Chromium (make packages)
	@$(BIN)/python -m testkit.ui.screenshots

$(VENV)/.grpcurl-$(GRPCURL_VERSION): | $(BIN)/python
	@echo "installing grpcurl $(GRPCURL_VERSION) into $(BIN)"
	@if command -v micromamba > /dev/null; then folder=$$(mktemp -d); trap 'rm -rf "$$folder"' EXIT; \
	  micromamba create -qy --prefix "$$folder/env" --override-channels --channel conda-forge grpcurl=$(GRPCURL_VERSION:v%=%) \
	  && cp "$$folder/env/bin/grpcurl" $(BIN); \
	elif command -v go > /dev/null; then \
	  GOBIN="$(CURDIR)/$(BIN)" GOFLAGS=-trimpath go install github.com/fullstorydev/grpcurl/cmd/grpcurl@$(GRPCURL_VERSION); \
	else echo "grpcurl needs micromamba or Go, and neither is here: see https://go.dev/dl" >&2; exit 1; fi
	@touch $@

# Install grpcurl into .venv/bin, from conda-forge with micromamba, or else with Go.
.PHONY: grpcurl
grpcurl: $(VENV)/.grpcurl-$(GRPCURL_VERSION)
	@:

.PHONY: clean
clean: ## Remove what the targets made
	@rm -rf $(VENV) .venv-proto .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
