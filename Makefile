# `make help` lists the targets, and chaos-tests/README.md explains the suites.
# In the help, `##@` begins a group. A target's text follows its first `##`, and its options the second.

CARGO ?= cargo
# How many failovers a benchmark does of each kind, and a soak in all.
RUNS ?= 10
FAILOVERS ?= 30
# A suite does only as many as differ from each other, unless FAILOVERS is given.
failovers_or = $(if $(filter file,$(origin FAILOVERS)),$1,$(FAILOVERS))
DEMO_FLAGS = $(if $(filter 1,$(ONCE)),--once) $(if $(BMC),--bmc $(BMC))

# Large pages make the compiler faster.
export MALLOC_CONF ?= thp:always,metadata_thp:always

# One selection for all that is built to be tried, so that nothing is built twice: cargo chooses the features of dependencies by it.
ALL = --locked --workspace --features simulator/sim
# What the demo starts, as CRATE/PROGRAM, and the minutes of processor time that its first build takes (docs/performance.md).
DEMO_PROGRAMS = demo/demo demo/rack $(addprefix ha-supervisor/,ha-supervisord hactl ha-agent)
DEMO_MINUTES = 6
# The programs that are shipped, as CRATE/PROGRAM.
SHIPPED = $(addprefix ha-supervisor/,ha-supervisord hactl ha-agent ha-storage ha-ceph)
# Selects such programs. Naming their crates keeps out the features that only tests need.
select = --locked $(patsubst %/,--package %,$(sort $(dir $1))) $(addprefix --bin ,$(notdir $1))
release = $(CARGO) build --release $(call select,$1)
HOST = $(shell rustc -vV | sed -n 's/^host: //p')

# The programs that a suite tries, and the target that builds them unless PROGRAMS names others.
DEBUG_DIR = "$(or $(PROGRAMS),target/debug)"
WITH_DEBUG = $(if $(PROGRAMS),,programs)
RELEASE_DIR = "$(or $(PROGRAMS),target/release)"
WITH_RELEASE = $(if $(PROGRAMS),,build)
# If PROGRAMS is a build without the program `cluster`, this tree's starts its members.
WITH_CLUSTER = $(if $(PROGRAMS),$(if $(wildcard $(PROGRAMS)/cluster),,programs),rig-cluster+demo)
# The lab takes the programs beside it. With local disks, only an optimised ha-agent fits on a machine's disk.
WITH_LAB = tools $(if $(PROGRAMS),,rig-lab)

SYSTEM = chaos-tests/system
SUITES = python3 -B chaos-tests/support/suites/run.py
# Goes before the command of a suite whose tests can skip: it shows the skips, and as root fails on them.
REPORT_SKIPS = $(SUITES) one $@

# No target is a file.
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' Makefile)

##@ First steps

help: ## List the targets
	@awk -F ' ## ' '/^##@ / { printf "\n%s\n", substr($$0, 5) } \
		/^[a-z-]+:.* ## / { sub(/:.*/, "", $$1); printf "  make %-17s %s\n", $$1, $$2; if ($$3) printf "%27s%s\n", "", $$3 }' Makefile
	@printf '\nPROGRAMS=DIR tries the programs in DIR and does not build them. chaos-tests/README.md explains the suites.\n'

demo: ## Watch a hung server come back on other hardware ## ONCE=1: every kind of failure; BMC=ipmi_sim: Debian's BMC
	@[ -e target/unoptimised/demo ] || echo "The first build takes about $$(( ($(DEMO_MINUTES) - 1) / $$(nproc) + 1 )) min on this machine's $$(nproc) cores."
	@$(CARGO) build --profile unoptimised $(call select,$(DEMO_PROGRAMS))
	@target/unoptimised/demo $(DEMO_FLAGS)

quick: ## Check what a change touches, in seconds: format, lints, quick tests ## BASE=main: all that has come since main
	@.ci/quick

test: tools ## Lints, quick tests, a short simulation, the demo and one real failover; installs what they need ## ALLOW_SKIP=1: accept skipped tests as root
	@$(SUITES) test

test-all: tools ## Every suite, for many hours; resumes with what has not passed on this commit and tree ## FRESH=1: start again; FIRST="test-drbd test-guide": begin with those; ALLOW_SKIP=1
	@$(SUITES) all

fix: ## Format, and take the expected outputs as they are now (read the diff)
	$(CARGO) fmt --all
	UPDATE_EXPECT=1 $(CARGO) test $(ALL)

##@ Building

# With --examples, cargo chooses the features that it chooses for the tests, so both use one build.
programs: ## All programs and rigs, for debugging, in target/debug
	@$(CARGO) build $(ALL) --bins --examples

build: ## Build the programs that are shipped, optimised
	$(call release,$(SHIPPED))

# `rig-NAME` or `rig-NAME+NAME`: the shipped programs, the emulated rack and those test rigs, optimised.
rig-%:
	@$(CARGO) build --release --quiet --locked --workspace $(addprefix --bin ,$(notdir $(SHIPPED)) rack $(subst +, ,$*))

agent-static: ## ha-agent as one static file for any Linux of this architecture
	RUSTFLAGS='-C target-feature=+crt-static' $(CARGO) build --release --package ha-supervisor --no-default-features --target $(HOST)
	ldd target/$(HOST)/release/ha-agent 2>&1 | grep -q 'statically linked'

packages: ## .deb, .rpm and a static tar archive in target/packages (docs/install.md) ## PROGRAMS=DIR
ifndef PROGRAMS
	$(call release,$(SHIPPED))
	RUSTFLAGS='-C target-feature=+crt-static' $(call release,$(filter-out %/ha-ceph,$(SHIPPED))) --target $(HOST)
endif
	@rm -f target/packages/ha-*.deb target/packages/ha-*.rpm target/packages/ha-*.tar.gz
	@supervisor/packaging/build $(RELEASE_DIR) "$(or $(PROGRAMS),target/$(HOST)/release)" target/packages

tools:
	@.ci/tools

##@ Lints

fmt-check: ## Check the format of the Rust code
	@$(CARGO) fmt --all --check

# Alone, it builds none of our other crates, and so fails within seconds.
tidy: ## Check the rules of this repository: layers, pinned names, wording
	@$(CARGO) test --quiet --locked --package tidy

clippy: ## Build all programs and tests, and fail on any warning
	@.ci/lint $(ALL) --bins --tests --examples

lint-scripts: ## ruff and mypy on all Python, shellcheck on all shell scripts, eslint on all JavaScript
	@.ci/lint-scripts

lint-packages: $(WITH_DEBUG) ## Check the packages with lintian, and follow every link inside them ## PROGRAMS=DIR
	@python3 -B $(SYSTEM)/packages/lint.py $(DEBUG_DIR)

##@ Suites that need no other programs

# The modules whose tests compute for long.
SLOW = model_checking:: fuzzing::

# Many tests only wait for an emulated device, so each core runs two.
test-unit: ## Every package's quick tests, with the scenarios
	@$(CARGO) test $(ALL) --tests -- $(addprefix --skip ,real:: $(SLOW)) --test-threads $$((2 * $$(nproc)))

test-slow: ## Explore the small worlds, and give each parser changed inputs and its kept corpus
	@$(CARGO) test $(ALL) --tests -- $(SLOW) --skip real::

# The sample that `make test` plays.
ifdef SHORT
SEEDS ?= 10
LIVENESS_SEEDS ?= 3
COPIES_SEEDS ?= 10
INSIDE_SEEDS ?= 2
DISKS_SEEDS ?= 2
SERVICES_SEEDS ?= 4
ORDERS_SEEDS ?= 2
HALF_BROKEN_SEEDS ?= 2
PROOFS_SEEDS ?= 3
LARGE_SEEDS ?= 1
SITES_SEEDS ?= 10
endif

# Seeds of the simulator in each mode. From 200 on, a run must reach all that its mode is for.
SEEDS ?= 200
LIVENESS_SEEDS ?= 50
COPIES_SEEDS ?= 200
INSIDE_SEEDS ?= 30
DISKS_SEEDS ?= 30
SERVICES_SEEDS ?= 30
ORDERS_SEEDS ?= 30
# A leader that cannot do its job, in seven ways by turns.
HALF_BROKEN_SEEDS ?= 28
PROOFS_SEEDS ?= 50
# Each has 400 nodes, and takes half a minute of one core.
LARGE_SEEDS ?= 4
SITES_SEEDS ?= 100
SIMULATOR = target/debug/simulator

test-simulator: programs ## The whole product in simulated worlds; `cargo simulator --help` has more ## SEEDS=200; LIVENESS_SEEDS=50; SHORT=1: a few seeds of each mode
	@$(SIMULATOR) run --seeds 1..$(SEEDS)
	@$(SIMULATOR) run --seeds 1..$(LIVENESS_SEEDS) --mode liveness
	@$(SIMULATOR) run --seeds 1..$(COPIES_SEEDS) --mode copies
	@$(SIMULATOR) run --seeds 1..$(INSIDE_SEEDS) --mode inside
	@$(SIMULATOR) run --seeds 1..$(DISKS_SEEDS) --mode disks
	@$(SIMULATOR) run --seeds 1..$(SERVICES_SEEDS) --mode services
	@$(SIMULATOR) run --seeds 1..$(ORDERS_SEEDS) --mode orders
	@$(SIMULATOR) run --seeds 1..$(HALF_BROKEN_SEEDS) --mode half-broken
	@$(SIMULATOR) run --seeds 1..$(PROOFS_SEEDS) --mode proofs
	@$(SIMULATOR) run --seeds 1..$(LARGE_SEEDS) --mode large
	@$(SIMULATOR) run --seeds 1..$(SITES_SEEDS) --mode sites

# Each seed gives 200 orders.
OPERATOR_SEEDS ?= 300
SHARED_SEEDS ?= 300

test-operator: programs ## Every kind of order at every moment, given to the pure engine ## OPERATOR_SEEDS=300; SHARED_SEEDS=300
	@target/debug/operator run --seeds 1..$(OPERATOR_SEEDS)
	@target/debug/operator run --seeds 1..$(SHARED_SEEDS) --sites shared

test-planted: programs ## Plant known bugs in a copy of the product: the simulator, the operator or a test must find each
	@$(SIMULATOR) planted

test-demo: programs ## One failover of each kind on the emulated rack
	@target/debug/demo --once

SECONDS ?= 60
TARGET ?=

test-fuzz: ## Try to break every parser ## SECONDS=60 for each; TARGET=bmc: only that one
	@chaos-tests/fuzz/run $(SECONDS) $(TARGET)

fuzz-keep: ## Take what fuzzing has found into the kept corpora
	@chaos-tests/fuzz/run keep $(TARGET)

test-suites: ## The runner of `make test` and `make test-all`
	@python3 -B chaos-tests/support/suites/test_run.py

##@ Suites with real programs on this machine

test-real: programs ## Every package's tests with ipmi_sim, tgt, QEMU, systemd and our daemons (some need root)
	@$(REPORT_SKIPS) $(CARGO) test $(ALL) --tests -- real::

test-console: programs ## The web console in Chromium, with real members; screenshots are in target/console ## SCENES=1: a screenshot of each scene, and not only of failures
	@set -e; for test in $(SYSTEM)/console/*.test.mjs; do node $$test; done

test-released: $(WITH_DEBUG) ## Data and interfaces of earlier releases, and upgrades from them (root) ## RELEASED_PROGRAMS="COMMIT=FILE ...": their archives; BUILD_RELEASES=0; PROGRAMS=DIR
	@$(REPORT_SKIPS) $(SYSTEM)/released/run $(DEBUG_DIR)

test-field: rig-field ## Real members under faults of the kernel, the disks and the network (root) ## SEED=n
	@$(SYSTEM)/field/install
	@$(REPORT_SKIPS) target/release/field $(if $(SEED),--seed $(SEED)) run --all

test-openstack: ## Every call and whole failovers against OpenStack's real services (root, Debian 12) ## TRIALS="hang hang-volume"; all take half an hour
	@$(SYSTEM)/openstack/run

# Debian 13, with Ceph 18. The tests are built here, and run with its programs and libraries.
CEPH_ROOT = $(CURDIR)/target/ceph-trixie
CEPH_TESTS = --test all -- --ignored --test-threads 2 ceph_cluster::tests::$(TESTS) real::live::ceph::$(TESTS)

test-ceph: programs ## The provider `ceph` against this machine's Ceph and Debian 13's (root, Debian) ## TESTS=START: only names that start so
	@$(SYSTEM)/ceph/install
	@$(CARGO) test $(ALL) $(CEPH_TESTS)
	@$(SYSTEM)/ceph/install trixie $(CEPH_ROOT)
	@$(CARGO) test $(ALL) --config "target.'cfg(all())'.runner=['$(CURDIR)/$(SYSTEM)/ceph/within','$(CEPH_ROOT)']" $(CEPH_TESTS)

test-static: $(if $(PROGRAMS),,packages) ## The static programs of `make packages` load no name service module (root) ## PROGRAMS=DIR
	@python3 -B $(SYSTEM)/packages/static.py "$(or $(PROGRAMS),target/$(HOST)/release)"

##@ Suites in containers under systemd (root)

test-service: $(WITH_DEBUG) ## Fail PostgreSQL over under a writing client ## ONLY="hang drain"; PROGRAMS=DIR; OLD_PROGRAMS=DIR: also upgrade holders from those
	@$(REPORT_SKIPS) $(SYSTEM)/service/run $(DEBUG_DIR) test $(ONLY)

test-outages: $(WITH_DEBUG) ## Each fault of the site of docs/two-servers.md, with the default policy and a slow BMC ## ONLY="reboot deadlock"; PROGRAMS=DIR
	@$(SYSTEM)/service/run $(DEBUG_DIR) outages $(ONLY)

test-recipes: $(WITH_DEBUG) ## Play recipes as written, then hang a server under a client ## ONLY="redis podman"; PROGRAMS=DIR
	@$(SYSTEM)/service/run $(DEBUG_DIR) recipes $(ONLY)

test-ocf: tools $(WITH_DEBUG) ## Run real OCF agents, alone and in a cluster ## ONLY="pgsql held"; PROGRAMS=DIR
	@$(SYSTEM)/service/run $(DEBUG_DIR) ocf $(ONLY)

test-pacemaker: $(WITH_DEBUG) ## Take a running service over from Pacemaker, and return it ## ONLY="way_back reboots"; PROGRAMS=DIR
	@$(SYSTEM)/service/run $(DEBUG_DIR) pacemaker $(ONLY)

test-two-servers: tools $(WITH_DEBUG) ## Play docs/two-servers.md as written, under a writing client ## ONLY="both-ways second-service mail patch"; DEBIAN=13; PROGRAMS=DIR
	@$(SYSTEM)/two_servers/run $(DEBUG_DIR) $(ONLY)

test-packages: tools $(WITH_DEBUG) ## Play docs/members.md with the packages, then alerts, upgrade and removal ## PROGRAMS=DIR
	@$(SYSTEM)/packages/run $(DEBUG_DIR)

##@ Suites in QEMU (root, Debian)

test-guide: $(WITH_RELEASE) ## Play docs/several-servers.md as written ## STAGES="rejoin power-cut"; PROGRAMS=DIR
	@$(SYSTEM)/guide/run $(RELEASE_DIR)

test-volumes: ## The holder against iSCSI, NVMe/TCP, NFS, multipath, reservations, RBD and VLANs ## TESTS=WORD: only those
	@$(SYSTEM)/volumes/run "$$($(CARGO) test --locked --package ha-agent --test all --no-run --message-format json-render-diagnostics | \
		sed -n 's|.*"executable":"\([^"]*/all-[0-9a-f]*\)".*|\1|p')" $(TESTS)

test-proofs: $(WITH_DEBUG) ## Fail PostgreSQL over while the BMC is dead and the old node still writes ## STORAGE=ceph or lio; FAILOVERS=3; PROGRAMS=DIR
	@$(SYSTEM)/proofs/run $(DEBUG_DIR) "$(STORAGE)" $(call failovers_or,3)

test-sites: $(WITH_DEBUG) ## Play the recipes for LVM, NFS and ZFS and a database on an NFS share, and fail them over ## ONLY="lvm share nfs", zfs or old-lvm; FAILOVERS=4; LONG_LEASE=1; PROGRAMS=DIR
	@$(SYSTEM)/sites/run $(DEBUG_DIR) $(call failovers_or,4) $(ONLY)

# Unoptimised, a member takes most of an emulated processor, and starves the holder and systemd beside it.
test-drbd: $(WITH_RELEASE) ## Play docs/own-disks.md as written, then faults under a writing client ## ONLY="hang disk link lvm faults loss"; FAILOVERS=n; OLD_TOOLS=1; PROGRAMS=DIR
	@$(SYSTEM)/drbd/run $(RELEASE_DIR) $(call failovers_or,each) $(ONLY)

test-watchdog: $(WITH_RELEASE) ## Play docs/devices/watchdog.md, then faults with dead BMCs under a writing client ## STORAGE=lun or drbd; ONLY="power cut switch": only those trials; PROGRAMS=DIR
	@set -e; for storage in $(or $(STORAGE),lun drbd); do $(SYSTEM)/watchdog/run $(RELEASE_DIR) $$storage $(ONLY); done

test-neighbours: $(WITH_DEBUG) ## PostgreSQL and an NFS server on one pair: ten faults under a writing client of each ## STORAGE=lun or drbd; ONLY="hang stop-fails": only those faults; PROGRAMS=DIR
	@set -e; for storage in $(or $(STORAGE),lun drbd); do $(SYSTEM)/neighbours/run $(DEBUG_DIR) $$storage $(ONLY); done

test-lvm: ## Which Cinder call cuts a writer off, with real LVM, tgt and LIO (Debian 12)
	@ONLY=lvm $(SYSTEM)/openstack/run

test-lab: $(WITH_LAB) ## Failovers of machines that boot from the network, with third-party BMCs and storage ## TRIALS="hang thaw"; PROGRAMS=DIR
	@$(RELEASE_DIR)/lab test $(if $(TRIALS),$(TRIALS),--all)

test-lab-inside: $(WITH_LAB) ## The same machines with the members inside the instances ## TRIALS="power-cut"; PROGRAMS=DIR
	@$(RELEASE_DIR)/lab inside $(TRIALS)

test-lab-disks: $(WITH_LAB) ## A machine with Debian on its own disk ## TRIALS="hang"; INSTALL=ubuntu, encrypted, rhel or hetzner; PROGRAMS=DIR
	@$(RELEASE_DIR)/lab disks $(TRIALS) $(if $(INSTALL),--install $(INSTALL)) $(if $(FIRST_AGENT),--first-agent $(FIRST_AGENT))

##@ The lab, to play with (root)

lab: tools rig-lab ## Start the machines, until Ctrl-C or `make lab-down`
	@target/release/lab up

lab-demo: tools rig-lab ## One failover, and what `hactl failover show` says of it
	@target/release/lab demo

lab-down: ## End the lab that is up
	@target/release/lab down

##@ Soaks

SOAK_SEEDS ?= 1..50000

soak-operator: programs ## Give ten million orders to the pure engine ## SOAK_SEEDS=1..50000
	@target/debug/operator run --seeds $(SOAK_SEEDS) --all-pairs

SITES ?= 5000

soak-simulator: programs ## Drawn sites, each with up to three independent faults ## SITES=5000
	@$(SIMULATOR) run --seeds 1..$(SITES) --mode sites

soak-field: rig-field ## The faults of test-field in a random order (root) ## SOAK=1h; SEED=n
	@$(SYSTEM)/field/install
	@$(REPORT_SKIPS) target/release/field $(if $(SEED),--seed $(SEED)) soak $(or $(SOAK),1h)

soak-service: $(WITH_RELEASE) ## Fail PostgreSQL over again and again: no committed row lost, never two holders (root) ## FAILOVERS=30; PROGRAMS=DIR
	@$(SYSTEM)/service/run $(RELEASE_DIR) soak $(FAILOVERS)

# The simulator's SEEDS above is a count. Here it is a seed or a range.
DRAWN_SEEDS = $(if $(filter file,$(origin SEEDS)),1..30,$(SEEDS))

soak-faults: $(if $(DRAW),$(WITH_DEBUG),programs) ## The simulator's drawn sites and faults on real programs (root) ## SEEDS=1..30; DRAW=FILE: those in a file; PROGRAMS=DIR
	@$(if $(DRAW),,mkdir -p target && $(SIMULATOR) draw $(DRAWN_SEEDS) > target/draws.json)
	@$(SYSTEM)/service/run $(DEBUG_DIR) drawn "$(or $(DRAW),target/draws.json)"

soak-normal-work: export NORMAL_WORK_SECONDS ?= 600
soak-normal-work: ## Each recipe and both guides for two servers at work beside a backup, without an alarm (root) ## NORMAL_WORK_SECONDS=600
	@$(MAKE) test-recipes
	@$(MAKE) test-two-servers ONLY=normal-work
	@$(MAKE) test-drbd ONLY=normal-work
	@$(MAKE) test-sites ONLY="mariadb nfs zfs" FAILOVERS=1

soak-scripted: $(WITH_DEBUG) ## Scripted faults against PostgreSQL, one at a time in a random order (root) ## SEED=n; FAULTS=count; ONLY="hang drain"; KEEP_GOING=1; OUTAGE_SECONDS=12; PROGRAMS=DIR
	@$(SYSTEM)/service/run $(DEBUG_DIR) faults $(ONLY)

soak-proofs: $(WITH_DEBUG) ## The failover of test-proofs, again and again (root) ## STORAGE=ceph or lio; FAILOVERS=30; PROGRAMS=DIR
	@$(SYSTEM)/proofs/run $(DEBUG_DIR) "$(STORAGE)" $(FAILOVERS)

soak-drbd: $(WITH_RELEASE) ## The faults of test-drbd, by turns (root) ## FAILOVERS=30; PROGRAMS=DIR
	@$(SYSTEM)/drbd/run $(RELEASE_DIR) $(FAILOVERS) faults

soak-lab: tools rig-lab ## Fail a machine's instance over again and again: no write lost or doubled (root) ## FAILOVERS=30; DISKS=1: from a local disk
	@target/release/lab soak --failovers $(FAILOVERS) $(if $(DISKS),--disks)

##@ Benchmarks (docs/development/benchmarks.md)

bench: rig-demo ## Failovers on the emulated rack; prints medians and ranges ## RUNS=10
	@target/release/demo --bench $(RUNS)
	@target/release/demo --bench-fence $(RUNS)
	@target/release/demo --bench-policy $(RUNS)

NODES ?= 10000

bench-scale: rig-demo ## Processor, memory and the loss of a rack with many nodes ## NODES=10000; PART=live, dead or rack; PROGRAMS=DIR
	@target/release/demo --bench-scale $(NODES) $(if $(PART),--part $(PART)) $(if $(PROGRAMS),--programs "$(PROGRAMS)")

bench-peers: $(if $(filter outages,$(PART)),$(WITH_RELEASE),$(WITH_CLUSTER)) ## Beside Pacemaker, IPMI tools, etcd and a bare UDP loop (root) ## PART=outages|failover|service|dependencies|power|commit|heartbeats; RUNS=10; PROGRAMS=DIR
	@NODES=$(NODES) chaos-tests/bench/peers/run $(RELEASE_DIR) $(RUNS) $(PART)

bench-console: $(WITH_CLUSTER) ## The web console's first paint, delay and search ## RUNS=10; PROGRAMS=DIR
	@PROGRAMS=$(RELEASE_DIR) RUNS=$(RUNS) node $(SYSTEM)/console/bench.mjs

bench-holder: $(WITH_RELEASE) ## A holder's processor time at rest, with 1 and with 100 services (root) ## PROGRAMS=DIR
	@$(SYSTEM)/service/run $(RELEASE_DIR) rest

bench-services: $(WITH_RELEASE) ## The failover of a server with ten services beside that of one (root) ## RUNS=10; PROGRAMS=DIR
	@$(SYSTEM)/service/run $(RELEASE_DIR) services $(RUNS)

bench-ceph: ## A Ceph fence beside the same fence by Ceph's own commands (root, Debian) ## RUNS=10
	@$(SYSTEM)/ceph/install
	@RUNS=$(RUNS) $(CARGO) test $(ALL) --test all -- --ignored --nocapture ceph_cluster::bench::

bench-drbd: $(WITH_RELEASE) ## How long writes pause when a DRBD peer dies, beside a handler that answers at once (root) ## PROGRAMS=DIR
	@$(SYSTEM)/drbd/run $(RELEASE_DIR) 1 pause

bench-lab: tools rig-lab ## Failovers of the lab's machines, to cold and to hot spares by turns (root) ## RUNS=10 of each
	@target/release/lab bench --runs $(RUNS)

bench-lab-disks: tools rig-lab ## Debian on a local disk beside Debian on a network volume (root) ## RUNS=10; DISK_MIB=480
	@target/release/lab bench-disks --runs $(RUNS) $(if $(DISK_MIB),--disk-mib $(DISK_MIB))

# Earlier names, which the help does not list.
unit: test-unit
real: test-real
smoke: test-simulator test-operator
fuzz: test-fuzz
test-chaos: $(if $(SOAK),soak-field,test-field)
lab-test: test-lab
lab-inside: test-lab-inside
lab-disks: test-lab-disks
lab-soak: soak-lab
soak-orders: soak-operator
lab-bench: bench-lab
lab-bench-disks: bench-lab-disks
