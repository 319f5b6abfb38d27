# Tepui. `make run` to see it work, `make test` to check it; both need nothing but a
# Rust toolchain and install what else is missing. CONTRIBUTING.md says the rest.

CARGO ?= cargo

# Where rustup puts cargo, for the shell that was open when it did.
RUSTUP := $(or $(CARGO_HOME),$(HOME)/.cargo)/bin
ifeq (,$(findstring $(RUSTUP),$(PATH)))
export PATH := $(RUSTUP):$(PATH)
endif

# What an operator runs.
PRODUCT := --bin tepui --bin tepui-master --bin tepui-agent --bin tepui-shim --bin tepui-marathon --bin tepui-chronos

.PHONY: run test test-upgrade install dist fresh exact torture sim coverage fuzz lint bench web test-web jvm test-jvm images setup

run: ## Build, start a cluster on 127.0.0.1, run a small workload, stay up until Ctrl-C
	@scripts/setup.sh run
	@echo "==> building (the first time takes a few minutes)"
	@scripts/build.sh --profile quick --bin tepui --bin tepui-shim
	@scripts/run.sh

test: ## Every test, from nothing
	@scripts/setup.sh test
	@scripts/docker.sh
	@scripts/test.sh

# FROM=COMMIT picks another release from tests/releases/releases.txt than the newest.
test-upgrade: ## A rolling upgrade under load, from the previous release to the working tree
	@scripts/setup.sh test
	@scripts/test-upgrade.sh $(FROM)

# The build that ships; PROFILE=quick takes that of `make run`, which is there sooner.
PROFILE ?= release

install: setup ## Binaries, completions and systemd units into PREFIX (/usr/local), below DESTDIR
	@scripts/install.sh --check
	@scripts/build.sh --profile $(PROFILE) $(PRODUCT)
	@PROFILE=$(PROFILE) scripts/install.sh

dist: ## One archive that runs on any Debian or Ubuntu as new as this one: target/dist
	@scripts/setup.sh dist
	@scripts/build.sh --profile $(PROFILE) $(PRODUCT)
	@PROFILE=$(PROFILE) scripts/install.sh --pack

fresh: ## Both commands' set-up, and a build, on a Debian that has nothing but make
	@scripts/fresh.sh

# STEPS in random histories, 200 each; a seed that fails prints the shortest history as a scenario
STEPS ?= 1000000

exact: setup ## The allocator against its oracle, bit for bit, over a million random steps
	HISTORIES=$$(( ($(STEPS) + 199) / 200 )) $(CARGO) test -p tepui-allocator --test histories -- --nocapture

torture: setup ## Masters and agents killed, paused, cut off and filled up under load, for minutes
	$(CARGO) build --release $(PRODUCT) --bin torture
	target/release/torture

fuzz: ## Every reader of what comes from outside, on hostile bytes, SECONDS_EACH (60) each
	@scripts/setup.sh fuzz
	@scripts/fuzz.sh

lint: setup ## Formatting, clippy, and the linters for Python and shell, as in CI
	scripts/lint-scripts.sh
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets -- -D warnings

bench: setup ## Five minutes of measuring, and a page of it: target/bench/index.html
	$(CARGO) build --release $(PRODUCT) --bin tepui-bench
	target/release/tepui-bench tour --out target/bench

# MINUTES, or SEEDS=first..last; arguments of its own: target/release/tepui-sim help
MINUTES ?= 3
SEEDS ?=

sim: setup ## Whole clusters under faults from random seeds, shrunk where they fail; a year of a thousand jobs
	$(CARGO) build --release -p tepui-sim
	target/release/tepui-sim scenarios
	target/release/tepui-sim run $(SEEDS) $(if $(SEEDS),,--minutes $(MINUTES))
	$(CARGO) test --release -p tepui-chronos-machine --test year -- --ignored

coverage: ## What of the machines, drivers and allocator no seed and no scenario reaches
	@scripts/setup.sh coverage
	@scripts/coverage.sh $(SEEDS) $(if $(SEEDS),,--minutes $(MINUTES))

web: ## The pages that masters serve, from their sources; wants Node, which nothing else does
	@scripts/web.sh

test-web: ## What people ask of a cluster, in Chromium; wants Node as well
	@scripts/setup.sh web
	@scripts/web.sh --test

jvm: ## The jars with which old frameworks run without libmesos: target/jvm; wants a JDK, which nothing else does
	@scripts/jvm.sh

test-jvm: setup ## Such frameworks on real clusters, Spark among them
	@scripts/jvm.sh --test

images: setup ## Container images from what is built here, no outside registry
	@scripts/images.sh

setup:
	@scripts/setup.sh
