# `just` lists the habits; each is one line that can be typed as well.

# Lists them.
default:
    @just --list

# Does it compile?
check:
    cargo check --all-targets

# Formats.
fmt:
    cargo fmt

# What CI demands of the code.
lint:
    .ci/lint

# Every test; or `just test --lib wheel::`.
test *args:
    tests/all {{args}}

# The long scenarios: real processes at full size, 300 simulator seeds, the fault harness and the seeded bugs.
soak: && (simulate "--seeds 300 --seconds 20 --jobs 2") crash-points same-bytes (jepsen "--minutes 10") seeded-bugs
    cargo build --release --features bridges,otlp,s3,sled
    TEST_BINARY=$PWD/target/release/horolog tests/all --tests -- --ignored soak --test-threads=1

# The bridges, against the real servers; `.ci/install` installs them. `args`: `-- --ignored` for the long runs.
bridges args="":
    cargo test --features sled,bridges,s3 --test bridges {{args}}

# The property tests, a hundred times as many cases, drawn at random.
thorough times="100":
    THOROUGH={{times}} cargo test --release --lib

# Simulated power cuts: so many of the log, and so many of the store.
power-cuts each="6000":
    POWER_CUTS={{each}} nice cargo test --release --lib -- --nocapture after_power_cuts

# Other products beside horolog, at the same work: `just peers --quick`, `just peers --only redis,horolog`.
peers *args:
    cargo bench --bench peers -- {{args}}

# The documentation of the code, private items too.
doc:
    RUSTDOCFLAGS="-D warnings" cargo doc --no-deps --document-private-items

# Micro-benchmarks of the wheel and the fold.
bench *args:
    cargo bench {{args}}

# How many instructions a node executes for a task, counted with valgrind.
instructions:
    benches/instructions

# A cluster, a receiver, and tasks that fire before your eyes.
demo:
    cargo run -- dev --demo

# Disturbs a cluster and checks it: `just jepsen --minutes 60 --seed 7 --nemesis kill,pause --keep`.
jepsen *args:
    JEPSEN="{{args}}" cargo test --test jepsen-style long -- --ignored --nocapture

# Whole nodes in one thread, from one seed: `just simulate --seeds 500 --seconds 60 --jobs 2`, or
# `just simulate --seed 7 --words`, which tells what happens.
simulate *args:
    SIMULATE="{{args}}" cargo test --test simulate long -- --ignored --nocapture

# Replaces the nodes of an earlier version (a revision, or a binary) by today's, one by one, under load.
upgrade from="7edfc26":
    UPGRADE_FROM={{from}} cargo test --features sled --test nodes upgrade:: -- --ignored --nocapture

# A backup of a million tasks under load, and another cluster that begins with it. Wants a release build.
backup:
    cargo build --release
    TEST_BINARY=$PWD/target/release/horolog cargo test --test nodes million -- --ignored --nocapture

# Schedules at full size, and for as long as it takes: 20 minutes in all; `just endurance crowd` for one.
endurance which="endurance::":
    cargo test --release --test nodes {{which}} -- --test-threads=1 --ignored --nocapture

# Simulations with the power going at every operation of the disk in every step.
crash-points *args:
    SIMULATE="{{args}}" cargo test --test simulate at_every_point -- --ignored --nocapture

# The same seed twice must give the same bytes: on twenty seeds.
same-bytes *args:
    SIMULATE="{{args}}" cargo test --test simulate twenty_seeds -- --ignored --nocapture

# Which mistake, made on purpose, is caught by what: of all, or of those that are named; `tests` or
# `harness` among the names leaves the other out.
seeded-bugs *names:
    SEEDED_BUGS="{{names}}" cargo test --features seeded-bugs --test jepsen-style seeded_bugs -- --ignored --nocapture

# What all runs of the fault harness so far add up to.
jepsen-ledger:
    cargo test --test jepsen-style sums -- --ignored --exact --nocapture

# Compatibility with the release. Needs cargo-semver-checks.
compat:
    tests/all --test compat
    cargo semver-checks --baseline-rev 58f1d21 --release-type minor --default-features

# Licences, advisories and bans of the dependencies.
deny:
    cargo deny check

# Program, packages, image, chart and their sums, in target/package.
release:
    deploy/release

# What CI runs.
ci:
    .ci/run
