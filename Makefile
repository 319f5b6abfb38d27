# Tepui. `make run` starts a demo cluster and `make test` runs the tests. Both need only a
# Rust toolchain and install any other missing dependencies. `make help` lists the other targets.

CARGO ?= cargo

# Add rustup's bin directory to PATH, for shells opened before rustup was installed.
RUSTUP := $(or $(CARGO_HOME),$(HOME)/.cargo)/bin
ifeq (,$(findstring $(RUSTUP),$(PATH)))
export PATH := $(RUSTUP):$(PATH)
endif

# The binaries that ship. `tepui` contains every server.
SHIPPED := -p tepui-cli -p tepui-shim --bin tepui --bin tepui-shim
# Benchmarks start the stand-alone binaries.
PRODUCT := --bin tepui --bin tepui-master --bin tepui-agent --bin tepui-shim --bin tepui-marathon --bin tepui-chronos

##@ Start
.PHONY: run test check help

run: ## Build, start a cluster on 127.0.0.1, run a small workload, and keep running until Ctrl-C
	@scripts/setup.sh run
	@echo "==> building (the first time takes a few minutes)"
	@scripts/build.sh --profile quick $(SHIPPED)
	@scripts/run.sh

test: ## Install missing dependencies and run all tests but the slow suites
	@scripts/setup.sh test
	@scripts/docker.sh
	@scripts/test.sh

# BASE=COMMIT names what to compare with (default: the upstream branch). DRY_RUN=1 only prints the selection.
check: ## Run the steps of CI, and the slow suites that your changes need; run it again to resume
	@BASE='$(BASE)' DRY_RUN='$(DRY_RUN)' scripts/check.sh

help: ## List these targets
	@awk '/^##@/ { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*## / { name = $$1; sub(/:/, "", name); sub(/.*## /, ""); printf "  %-16s %s\n", name, $$0 }' Makefile

##@ Build
.PHONY: install dist images web jvm docs site setup

# The Cargo profile to ship. PROFILE=quick uses the profile of `make run`, which builds faster.
PROFILE ?= release

install: setup ## Install binaries, completions and systemd units into PREFIX (/usr/local) under DESTDIR
	@scripts/install.sh --check
	@scripts/build.sh --profile $(PROFILE) $(SHIPPED)
	@PROFILE=$(PROFILE) scripts/install.sh

dist: ## Build an archive, a deb, an rpm and their symbols for glibc 2.17 into target/dist; requires micromamba
	@scripts/setup.sh dist
	@scripts/build-portable.sh --profile $(PROFILE)
	@BUILT=$(or $(CARGO_TARGET_DIR),target)/portable/$(patsubst dev,debug,$(PROFILE)) scripts/package.sh

images: setup ## Build container images from local binaries, without an external registry
	@scripts/images.sh

web: ## Build the console that masters serve; requires Node, unlike the Rust build
	@scripts/web.sh

jvm: ## Build the jars that replace libmesos for JVM frameworks into target/jvm; requires a JDK, unlike the Rust build
	@scripts/jvm.sh

docs: setup ## Generate the reference pages, and build the site
	@scripts/docs.sh

site: ## Build the manual as a searchable site
	@scripts/docs.sh --site

setup:
	@scripts/setup.sh

##@ Checks that CI runs, besides test
.PHONY: lint lint-deploy lint-manual lint-web test-web-quick test-python

lint: setup ## Check formatting and run clippy and the Python and shell linters, as in CI
	scripts/lint-scripts.sh
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets --features tepui-fuzz/targets -- -D warnings
	$(CARGO) clippy --workspace --test discovery_recordings --test virtual_ip --test real_consul -- -D warnings

lint-deploy: ## Lint and validate the packaging, playbooks, formula and templates, as in CI
	@set -e; for script in tests/deploy/*/lint.sh; do echo "==> $$script"; $$script; done

lint-manual: ## Check that test-manual runs every example of its pages, or that the page says why not
	@tests/manual/run.sh --check

lint-web: ## Lint the console, and check that web/dist is up to date; requires Node
	@scripts/web.sh --check

test-web-quick: ## Test the console's login and cluster pages in Chromium; requires Node
	@scripts/setup.sh web
	@scripts/web.sh --test-quick

test-python: setup ## Test the Python client, and the gRPC API with stock clients, on real clusters
	@clients/python/test.sh

##@ Slow suites
.PHONY: release-check test-slow fresh test-web test-jvm test-upgrade test-discovery test-provisioner test-archive test-dcos test-v0 test-clients test-elasticity test-shop test-analytics test-arrays test-mpi test-scripts test-chaos torture sim exact fuzz

SUITES ?= test-packages test-images test-manual test-init test-host-lifecycle test-archive-hosts test-shop-hosts test-deploy test-ansible test-salt test-templates test-zabbix test-cgroup2 \
	test-slow fresh test-web test-jvm \
	test-upgrade test-discovery test-provisioner test-archive test-dcos test-v0 test-clients test-elasticity test-shop test-analytics test-arrays test-mpi test-scripts test-chaos sim exact fuzz

release-check: ## Run all slow suites (or SUITES) against one make dist; run it again to resume; requires root
	@PROFILE=$(PROFILE) scripts/release-check.sh $(SUITES)

test-slow: ## Run the Rust tests that make test skips: random crashes, image builds, ZooKeeper, Prometheus, ACME, Keycloak and chronos-python
	@scripts/setup.sh test
	@scripts/docker.sh
	@scripts/test.sh --slow

fresh: ## Test the setup of `make run` and `make test`, and a build, on a minimal Debian with only make
	@scripts/fresh.sh

test-web: ## Run the console's end-to-end tests in Chromium; requires Node
	@scripts/setup.sh web
	@scripts/web.sh --test

test-jvm: setup ## Test JVM frameworks, including Spark, on real clusters
	@scripts/jvm.sh --test

# FROM=COMMIT selects a release from tests/releases/releases.txt (default: the newest).
test-upgrade: ## Test a rolling upgrade under load, from the previous release to the working tree
	@scripts/setup.sh test
	@scripts/test-upgrade.sh $(FROM)

test-discovery: ## Test DNS, Consul, HAProxy and the virtual IP against the real programs; requires root
	@scripts/setup.sh discovery
	@scripts/docker.sh
	@scripts/test-discovery.sh

test-provisioner: ## Test images without the Docker engine against a real registry, and through agent crashes; requires root
	@scripts/setup.sh test
	@scripts/docker.sh
	@scripts/test-provisioner.sh

test-archive: ## Test the archive with SeaweedFS and the autoscaler, and logs with an OpenTelemetry collector; requires root
	@scripts/setup.sh test
	@scripts/docker.sh
	@scripts/seaweedfs.sh >/dev/null
	@scripts/otel-collector.sh >/dev/null
	@scripts/test.sh --run-ignored all -E 'package(tepui-tests) & test(/^archive::/)'

test-dcos: ## Test the DC/OS CLI from PyPI against three masters, with and without accounts
	@scripts/setup.sh run
	@tests/dcos/run.sh

test-v0: ## Test the v0 protocol with mesos-go and pesos, through a leader kill and an agent restart
	@scripts/setup.sh test
	@tests/v0/run.sh

# STAGES="libmesos singularity toil mesos-go" selects the clients (default: all).
test-clients: ## Test Apache's C++ driver, Singularity, Toil, mesos-go and our Python and Go clients; requires root and micromamba
	@tests/clients/run.sh $(STAGES)
	@$(if $(STAGES),true,clients/python/test.sh --slow)

test-elasticity: ## Test the autoscaler with Slurm, Grid Engine, HAProxy and the example providers; requires root
	@tests/elasticity/run.sh $(STAGES)

test-shop: ## Follow docs/start/shop.md under load, with PostgreSQL, nginx and etcd; requires root and micromamba
	@tests/shop/run.sh

# STAGES="ansible hdfs spark dask" selects what runs (default: all).
test-analytics: ## Run the Spark, HDFS and Dask examples beside a web service under load; requires root
	@tests/analytics/run.sh $(STAGES)

test-arrays: ## Run arrays of 10,000 tasks and of 100,000 indexes in chunks through kills of leaders and agents
	@scripts/setup.sh test
	@ARRAY_COUNT=10000 scripts/test.sh jobs::arrays::

test-mpi: ## Run MPI programs as gangs; requires root and micromamba
	@tests/mpi/run.sh

test-scripts: ## Compare batch scripts with a real Slurm, and run Snakemake; requires root
	@tests/scripts/run.sh

# SCENARIOS="calm agent-*" selects scenarios, and JOBS how many run at once. For more options, run: tests/chaos/run.sh --help
test-chaos: ## Inject faults into whole clusters under load, and check that services stay up; requires root
	@set -f; tests/chaos/run.sh $(if $(JOBS),--jobs $(JOBS)) $(SCENARIOS)

torture: ## Run only the last stage of test-chaos: random faults of masters and agents; requires root
	@tests/chaos/run.sh torture

# Set MINUTES or SEEDS=first..last. For more options, run: target/release/tepui-sim help
MINUTES ?= 3
SEEDS ?=

sim: setup ## Simulate clusters under random faults and shrink failures; simulate a year of 1,000 jobs
	$(CARGO) build --release -p tepui-sim
	target/release/tepui-sim scenarios
	target/release/tepui-sim run $(SEEDS) $(if $(SEEDS),,--minutes $(MINUTES))
	set -e; for kind in services pods jobs autoscaler; do target/release/tepui-sim run $(or $(SEEDS),1..200) --$$kind; done
	$(CARGO) test --release -p tepui-chronos-machine --test chronos_machine year:: -- --ignored

# Total steps, split into random histories of 200. A failing seed prints its minimized history as a scenario.
STEPS ?= 1000000

exact: setup ## Compare the allocator with its test oracle, bit for bit, over a million random steps
	HISTORIES=$$(( ($(STEPS) + 199) / 200 )) $(CARGO) test -p tepui-allocator --test allocator differential:: -- --nocapture

fuzz: ## Fuzz every parser of untrusted input for SECONDS_EACH (60) seconds each
	@scripts/setup.sh fuzz
	@scripts/fuzz.sh

##@ Slow suites that install the packages
.PHONY: test-packages test-images test-manual test-init test-host-lifecycle test-archive-hosts test-shop-hosts test-deploy test-ansible test-salt test-templates test-zabbix test-cgroup2

test-packages: ## Check the archive, the deb and the rpm, and their units on a test host; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/packages/run.sh

test-images: ## Test the container images and the Compose cluster; requires root and make dist
	@tests/deploy/images/run.sh

# PAGES="services jobs" and VARIANTS="bare docker" select what runs (default: all). tests/manual/README.md has more options.
test-manual: ## Install a cluster by the README, without and with Docker, and run the manual's examples; requires root and make dist
	@tests/manual/run.sh $(addprefix --variant=,$(VARIANTS)) $(PAGES)

# STAGES="outage certificates rotation attribute images autoscaler replacement restore reinstall expiry gone alone" selects what runs after the installation (default: all).
test-init: ## Start a cluster with `tepui init` and `join` on bare test hosts, and look after it; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/init.sh $(STAGES)

# STAGES="upgrade fresh routine wrong_clock" selects the stages (default: all).
test-host-lifecycle: ## Upgrade joined hosts under load, change their settings, and reset them; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/lifecycle.sh $(STAGES)

test-archive-hosts: ## Destroy one host and then all, and restore PostgreSQL from the archive; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/archive.sh

test-shop-hosts: ## Run the shop on a virtual network of three test hosts without Docker; requires root, micromamba and make dist
	@scripts/docker.sh
	@tests/shop/hosts.sh

# STAGES="failover upgrade hosts spark" selects what runs after the installation (default: all).
test-deploy: ## Follow docs/operate/deploy.md on bare test hosts: install, fail over, upgrade; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/run.sh $(STAGES)

test-ansible: ## Test the Ansible roles with an INDIGO-style playbook, in containers, with tepui_join, with plugins and from the last release; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/ansible/run.sh
	@tests/deploy/playbooks.sh

test-salt: ## Test the Salt formula on one node and a cluster; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/salt/run.sh

test-templates: ## Run the Ansible steps of the TOSCA and Heat templates on test hosts; requires root and make dist
	@scripts/docker.sh
	@tests/deploy/templates/run.sh

test-zabbix: ## Test the Zabbix templates and `tepui probe` with a real Zabbix server; requires root and make dist
	@tests/deploy/zabbix/run.sh

test-cgroup2: ## Test process and Docker tasks in a guest with systemd and cgroup v2; requires root and make dist
	@tests/deploy/cgroup2/run.sh

##@ Measure
.PHONY: bench coverage

bench: setup ## Run up to 15 minutes of benchmarks and write a report to target/bench/index.html
	$(CARGO) build --release $(PRODUCT) --bin tepui-bench
	target/release/tepui-bench suite --out target/bench

coverage: ## Report the state machine, driver and allocator code that no seed or scenario covers
	@scripts/setup.sh coverage
	@scripts/coverage.sh $(SEEDS) $(if $(SEEDS),,--minutes $(MINUTES))
