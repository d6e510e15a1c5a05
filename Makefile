# The two commands of the README, and what they are made of. `make help` lists them.

CARGO ?= cargo
# How many failovers `make bench` and `make lab-bench` do of each kind, and `make lab-soak` in all.
RUNS ?= 10
FAILOVERS ?= 30
DEMO_FLAGS = $(if $(filter 1,$(ONCE)),--once) $(if $(BMC),--bmc $(BMC))

# One selection for all that is built to be tried, so that nothing is built twice: cargo chooses the features of dependencies by it.
ALL = --locked --workspace --features simulator/sim
# What the demo starts.
DEMO_BINS = demo rack ha-supervisord hactl ha-agent
CHAOS = $(CARGO) chaos
# The programs that are shipped, as CRATE/PROGRAM.
SHIPPED = supervisor/ha-supervisord hactl/hactl ha-agent/ha-agent provisioning/ha-storage provisioning/ha-ceph
# Builds some of them. Naming their crates keeps out the features that only tests need.
release = $(CARGO) build --release --locked $(patsubst %/,--package %,$(sort $(dir $1))) $(addprefix --bin ,$(notdir $1))

# How long `make fuzz` tries each target, and which one; empty: all.
SECONDS ?= 60
TARGET ?=

# Seeds of the simulator that `make test` plays: safety and liveness.
SEEDS ?= 200
LIVENESS_SEEDS ?= 50
# The same with rolled-back disks, members inside instances, local disks, services, proofs, and drawn orders. From 200 on, a run must reach all that its mode is for.
COPIES_SEEDS ?= 200
INSIDE_SEEDS ?= 30
DISKS_SEEDS ?= 30
SERVICES_SEEDS ?= 30
PROOFS_SEEDS ?= 50
ORDERS_SEEDS ?= 30
# A leader that cannot do its job, in seven ways by turns.
HALF_BROKEN_SEEDS ?= 28
# Seeds of the seeded operator, of 200 orders each: in `make test`, and in `make soak-orders`.
OPERATOR_SEEDS ?= 300
SOAK_SEEDS ?= 1..50000
OPERATOR = $(CARGO) run --quiet --locked --features simulator/sim --bin operator --

.PHONY: help demo bench build quick test real smoke programs tidy test-chaos test-planted test-released lab lab-demo lab-test lab-bench lab-soak lab-inside lab-disks lab-bench-disks lab-down tools fmt-check clippy unit fix fuzz fuzz-keep agent-static test-openstack

help: ## List the targets
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  make %-14s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: ## Watch a hung server come back on other hardware (ONCE=1: every kind of failure; BMC=ipmi_sim: Debian's BMC)
	@$(CARGO) build $(ALL) $(DEMO_BINS:%=--bin %)
	@target/debug/demo $(DEMO_FLAGS)

bench: rig-demo ## Measure failovers; prints medians and ranges (RUNS=10)
	@target/release/demo --bench $(RUNS)
	@target/release/demo --bench-fence $(RUNS)
	@target/release/demo --bench-policy $(RUNS)

.PHONY: bench-scale
NODES ?= 10000
bench-scale: rig-demo ## Measure CPU, memory and the loss of a rack with many nodes (NODES=10000; PART=live|dead|rack; PROGRAMS=DIR: of another build)
	@target/release/demo --bench-scale $(NODES) $(if $(PART),--part $(PART)) $(if $(PROGRAMS),--programs "$(PROGRAMS)")

# If PROGRAMS is a build without the program `cluster`, this tree's starts its members.
WITH_CLUSTER = $(if $(PROGRAMS),$(if $(wildcard $(PROGRAMS)/cluster),,programs),rig-cluster+demo)

.PHONY: bench-peers
bench-peers: $(WITH_CLUSTER) ## Measure beside Pacemaker, IPMI tools, etcd and a bare UDP loop (root; RUNS=10; PART=failover|service|dependencies|power|commit|heartbeats)
	@NODES=$(NODES) chaos-tests/bench/peers/run "$(or $(PROGRAMS),target/release)" $(RUNS) $(PART)

build: ## Build the programs that are shipped, optimised
	$(call release,$(SHIPPED))

# `rig-NAME` or `rig-NAME+NAME`: the shipped programs, the emulated rack and those test rigs, optimised.
rig-%:
	@$(CARGO) build --release --quiet --locked --workspace $(addprefix --bin ,$(notdir $(SHIPPED)) rack $(subst +, ,$*))

quick: ## Check what a change touches, in seconds: format, lints, quick tests (BASE=main: all that has come since main)
	@.ci/quick

test: tools fmt-check lint-scripts tidy clippy unit smoke real test-console test-service ## Format, lints, all tests; installs what they need (.ci/tools)

.PHONY: test-console bench-console
test-console: programs ## The web console in Chromium, with real members; screenshots of failures in target/console (SCENES=1: of each scene)
	@.ci/timed $@ sh -ec 'for test in chaos-tests/system/console/*.test.mjs; do node $$test; done'

bench-console: $(WITH_CLUSTER) ## Measure the web console's first paint, delay and search (PROGRAMS=DIR: of another build)
	@PROGRAMS="$(or $(PROGRAMS),target/release)" RUNS=$(RUNS) node chaos-tests/system/console/bench.mjs

.PHONY: test-service test-recipes soak-service soak-faults bench-holder
test-service: $(if $(PROGRAMS),,programs) ## Fail PostgreSQL over between containers under systemd (root; otherwise SKIPPED; ONLY="hang drain"; PROGRAMS=DIR; OLD_PROGRAMS=DIR: upgrade from those)
	@.ci/timed $@ chaos-tests/system/service/run "$(or $(PROGRAMS),target/debug)" test $(ONLY)

test-recipes: $(if $(PROGRAMS),,programs) ## Play recipes as written in those containers, then hang a server under a client (root; ONLY="redis podman"; PROGRAMS=DIR)
	@.ci/timed $@ chaos-tests/system/service/run "$(or $(PROGRAMS),target/debug)" recipes $(ONLY)

.PHONY: test-pacemaker
test-pacemaker: $(if $(PROGRAMS),,programs) ## Take it over from Pacemaker while it runs, and return it (root; otherwise SKIPPED; ONLY="way_back reboots"; PROGRAMS=DIR)
	@.ci/timed $@ chaos-tests/system/service/run "$(or $(PROGRAMS),target/debug)" pacemaker $(ONLY)

soak-service: $(if $(PROGRAMS),,build) ## Fail it over again and again: no committed row lost, never two holders (root; FAILOVERS=30; PROGRAMS=DIR)
	@chaos-tests/system/service/run "$(or $(PROGRAMS),target/release)" soak $(FAILOVERS)

soak-faults: $(if $(PROGRAMS),,programs) ## Random faults against it, judged by the machines and the client (root; SEED=n; FAULTS=count; ONLY="hang drain"; KEEP_GOING=1; OUTAGE_SECONDS=12; PROGRAMS=DIR)
	@chaos-tests/system/service/run "$(or $(PROGRAMS),target/debug)" faults $(ONLY)

.PHONY: test-ocf
test-ocf: tools $(if $(PROGRAMS),,programs) ## Run real OCF agents in those containers, alone and in a cluster (root; ONLY="pgsql held"; PROGRAMS=DIR)
	@.ci/timed $@ chaos-tests/system/service/run "$(or $(PROGRAMS),target/debug)" ocf $(ONLY)

bench-holder: $(if $(PROGRAMS),,build) ## Measure a holder's processor time at rest, with 1 and with 100 services (root; PROGRAMS=DIR)
	@chaos-tests/system/service/run "$(or $(PROGRAMS),target/release)" rest

test-chaos: rig-field ## Break the real programs (root; otherwise SKIPPED): 31 scenarios; SOAK=1h: by chance, as long (SEED=n)
	@.ci/chaos-tools
	@target/release/field $(if $(SEED),--seed $(SEED)) $(if $(SOAK),soak $(SOAK),run --all)

lab: tools rig-lab ## Real machines to play with (root): QEMU, ipmi_sim, tgt, Open vSwitch, until Ctrl-C or `make lab-down`
	@target/release/lab up

lab-demo: tools rig-lab ## One failover of a real machine, and what `hactl failover show` says of it (root)
	@target/release/lab demo

lab-test: tools rig-lab ## Let everything go wrong with real machines (root): TRIALS="hang thaw", default: all
	@target/release/lab test $(if $(TRIALS),$(TRIALS),--all)

lab-bench: tools rig-lab ## Measure failovers of real machines, to cold and to hot spares by turns (root; RUNS=10 of each)
	@target/release/lab bench --runs $(RUNS)

lab-soak: tools rig-lab ## Let a real machine's instance fail over again and again; no write may be lost or doubled (root; FAILOVERS=30; DISKS=1: from a local disk)
	@target/release/lab soak --failovers $(FAILOVERS) $(if $(DISKS),--disks)

lab-inside: tools rig-lab ## Three real machines and a spare with the members inside the instances (root): TRIALS="power-cut", default: all
	@target/release/lab inside $(TRIALS)

lab-disks: tools rig-lab ## A real machine with Debian on its own disk (root): TRIALS="hang", default: all; INSTALL=ubuntu|encrypted|rhel|hetzner
	@target/release/lab disks $(TRIALS) $(if $(INSTALL),--install $(INSTALL)) $(if $(FIRST_AGENT),--first-agent $(FIRST_AGENT))

lab-bench-disks: tools rig-lab ## Measure Debian on a local disk beside Debian on a network volume (root; RUNS=10; DISK_MIB=480)
	@target/release/lab bench-disks --runs $(RUNS) $(if $(DISK_MIB),--disk-mib $(DISK_MIB))

lab-down: ## End the lab that is up
	@target/release/lab down

test-openstack: ## OpenStack's real services (root, Debian 12): every call, whole failovers (TRIALS="hang hang-volume", default: all, half an hour)
	@chaos-tests/system/openstack/test

.PHONY: test-lvm
test-lvm: ## Which Cinder call cuts a writer off, with real LVM, tgt and LIO in QEMU (root, Debian 12; not in CI)
	@ONLY=lvm chaos-tests/system/openstack/test

.PHONY: test-volumes
test-volumes: ## The holder against iSCSI, NVMe/TCP, NFS, multipath, reservations, RBD and VLANs in one QEMU machine (root, Debian; TESTS=WORD: only those)
	@chaos-tests/system/volumes/test "$$($(CARGO) test --locked --package ha-agent --test all --no-run --message-format json-render-diagnostics | \
		sed -n 's|.*"executable":"\([^"]*/deps/all-[^"]*\)".*|\1|p')" $(TESTS)

# Debian 13, with Ceph 18. The tests are built here, and run with its programs and libraries.
CEPH_ROOT = $(CURDIR)/target/ceph-trixie
CEPH_TESTS = --test all -- --ignored --test-threads 2 ceph_cluster::tests::$(TESTS) real::live::ceph::$(TESTS)

.PHONY: test-ceph bench-ceph
test-ceph: programs ## The provider `ceph` and a member against real clusters of this machine's Ceph and of Debian 13's (root, Debian; TESTS=START: only names that start so)
	@chaos-tests/system/ceph/install
	@$(CARGO) test $(ALL) $(CEPH_TESTS)
	@chaos-tests/system/ceph/install trixie $(CEPH_ROOT)
	@$(CARGO) test $(ALL) --config "target.'cfg(all())'.runner=['$(CURDIR)/chaos-tests/system/ceph/within','$(CEPH_ROOT)']" $(CEPH_TESTS)

bench-ceph: ## Measure a Ceph fence beside the same fence by Ceph's own commands (root, Debian; RUNS=10)
	@chaos-tests/system/ceph/install
	@RUNS=$(RUNS) $(CARGO) test $(ALL) --test all -- --ignored --nocapture ceph_cluster::bench::

.PHONY: test-proofs
test-proofs: $(if $(PROGRAMS),,programs) ## Fail PostgreSQL over in QEMU with the BMC dead and the old node still writing (root, Debian; STORAGE=ceph|lio; FAILOVERS=20; PROGRAMS=DIR)
	@chaos-tests/system/proofs/run "$(or $(PROGRAMS),target/debug)" "$(STORAGE)" $(if $(filter file,$(origin FAILOVERS)),20,$(FAILOVERS))

.PHONY: test-sites
test-sites: $(if $(PROGRAMS),,programs) ## Play the recipes for LVM, NFS and ZFS in QEMU, and fail them over (root, Debian; ONLY="mariadb lvm daily claims nfs", and on request "zfs pacemaker"; FAILOVERS=4; PROGRAMS=DIR)
	@chaos-tests/system/sites/run "$(or $(PROGRAMS),target/debug)" $(if $(filter file,$(origin FAILOVERS)),4,$(FAILOVERS)) $(ONLY)

test-released: programs ## Data, flags, routes and metrics of earlier releases still work (root; RELEASED_PROGRAMS="COMMIT=FILE ...": rolling upgrades too)
	@chaos-tests/system/released/check target/debug

test-planted: ## Break a copy of the product in known ways, one at a time: the simulator or the operator must find each
	$(CHAOS) planted

tools:
	@.ci/timed $@ .ci/tools

fmt-check:
	$(CARGO) fmt --all --check

.PHONY: lint-scripts
lint-scripts: ## ruff and mypy on all Python, shellcheck on all shell scripts, eslint on all JavaScript
	@.ci/timed $@ .ci/lint-scripts

tidy:
	@.ci/timed $@ $(CARGO) test --quiet --locked --package tidy

clippy:
	@.ci/timed "building and linting" .ci/lint $(ALL) --bins --tests --examples

programs:
	@.ci/timed $@ $(CARGO) build $(ALL) --bins

unit:
	@.ci/timed $@ $(CARGO) test $(ALL) --tests -- --skip real::

real: programs ## Tests with real programs and devices: QEMU, ipmi_sim, tgt, Open vSwitch, our own daemons
	@.ci/timed $@ $(CARGO) test $(ALL) --tests -- real::

smoke: ## Play the whole product in simulated worlds (SEEDS=200, LIVENESS_SEEDS=50); `cargo chaos --help` for more
	@.ci/timed $@ sh -ec '$(CHAOS) run --seeds 1..$(SEEDS); $(CHAOS) run --seeds 1..$(LIVENESS_SEEDS) --mode liveness; \
		$(CHAOS) run --seeds 1..$(COPIES_SEEDS) --mode copies; $(CHAOS) run --seeds 1..$(INSIDE_SEEDS) --mode inside; \
		$(CHAOS) run --seeds 1..$(DISKS_SEEDS) --mode disks; $(CHAOS) run --seeds 1..$(SERVICES_SEEDS) --mode services; \
		$(CHAOS) run --seeds 1..$(ORDERS_SEEDS) --mode orders; $(CHAOS) run --seeds 1..$(HALF_BROKEN_SEEDS) --mode half-broken; \
		$(CHAOS) run --seeds 1..$(PROOFS_SEEDS) --mode proofs; $(OPERATOR) run --seeds 1..$(OPERATOR_SEEDS)'

.PHONY: soak-orders
soak-orders: ## Give ten million orders of every kind at every moment to the pure engine (SOAK_SEEDS=1..50000)
	@$(OPERATOR) run --seeds $(SOAK_SEEDS) --all-pairs

fix: ## Format, and take the expected outputs as they are now (read the diff)
	$(CARGO) fmt --all
	UPDATE_EXPECT=1 $(CARGO) test $(ALL)

fuzz: ## Try to break every parser (SECONDS=60 each, TARGET=bmc for one)
	@chaos-tests/fuzz/run $(SECONDS) $(TARGET)

fuzz-keep: ## Take what fuzzing has found into the kept corpora
	@chaos-tests/fuzz/run keep $(TARGET)

HOST = $(shell rustc -vV | sed -n 's/^host: //p')
agent-static: ## ha-agent as one static file for any Linux of this architecture
	RUSTFLAGS='-C target-feature=+crt-static' $(CARGO) build --release --package ha-agent --target $(HOST)
	ldd target/$(HOST)/release/ha-agent 2>&1 | grep -q 'statically linked'

.PHONY: packages lint-packages test-static test-packages test-guide
packages: ## .deb, .rpm and a static tar archive in target/packages (PROGRAMS=DIR: pack those, build nothing; docs/install.md)
ifndef PROGRAMS
	$(call release,$(SHIPPED))
	RUSTFLAGS='-C target-feature=+crt-static' $(call release,$(filter-out %/ha-ceph,$(SHIPPED))) --target $(HOST)
endif
	@rm -f target/packages/ha-*.deb target/packages/ha-*.rpm target/packages/ha-*.tar.gz
	@supervisor/packaging/build "$(or $(PROGRAMS),target/release)" "$(or $(PROGRAMS),target/$(HOST)/release)" target/packages

lint-packages: $(if $(PROGRAMS),,programs) ## Check the packages with lintian, and follow every link inside them (PROGRAMS=DIR)
	@.ci/timed $@ python3 -B chaos-tests/system/packages/lint.py "$(or $(PROGRAMS),target/debug)"

test-static: ## Check that the static programs of `make packages` load no name service module (root; PROGRAMS=DIR)
	@python3 -B chaos-tests/system/packages/static.py "$(or $(PROGRAMS),target/$(HOST)/release)"

test-packages: $(if $(PROGRAMS),,programs) ## Play docs/members.md with the packages under systemd, then alerts, upgrade and removal (root; PROGRAMS=DIR)
	@chaos-tests/system/packages/test "$(or $(PROGRAMS),target/debug)"

test-guide: $(if $(PROGRAMS),,build) ## Play docs/getting-started.md as written in QEMU machines (root; PROGRAMS=DIR; STAGES="rejoin power-cut")
	@chaos-tests/system/guide/test "$(or $(PROGRAMS),target/release)"

.PHONY: test-two-servers
test-two-servers: $(if $(PROGRAMS),,programs) ## Play docs/two-servers.md as written in containers, under a writing client (root; ONLY="both-ways switch power-cut second-pair"; PROGRAMS=DIR)
	@chaos-tests/system/two_servers/run "$(or $(PROGRAMS),target/debug)" $(ONLY)
