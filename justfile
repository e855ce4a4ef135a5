# Common development commands. Each recipe is short enough to run by hand without `just`.

# Lists the recipes.
default:
    @just --list

# Type-checks all targets.
check:
    cargo check --workspace --all-targets

# Formats the code.
fmt:
    cargo fmt --all

# Runs the same lints as CI.
lint:
    .ci/lint

# Runs the tests that need no Kafka, database or browser.
quick *args:
    tests/quick {{args}}

# Runs all tests, or a subset: `just test --lib wheel::`.
test *args:
    tests/all {{args}}

# Runs the long tests: full-scale process tests, 300 simulator seeds, the fault harness and the seeded bugs.
soak: && (simulate "--seeds 300 --seconds 20 --jobs 2") (simulate "--seeds 300 --seconds 20 --jobs 2 --progress") crash-points same-bytes (jepsen "--minutes 10") seeded-bugs
    cargo build --release --features bridges,otlp,s3,sled
    TEST_BINARY=$PWD/target/release/horolog tests/all --tests -- --ignored soak --test-threads=1

# Tests the bridges against real servers, which `.ci/install` installs. `args`: `-- --ignored` for the long runs.
bridges args="":
    tests/all --test bridges {{args}}

# Runs the property tests with random seeds and `times` as many cases.
thorough times="100":
    THOROUGH={{times}} cargo test --release --lib

# Simulates `each` power cuts against the log, and as many against the store.
power-cuts each="6000":
    POWER_CUTS={{each}} nice cargo test --release --lib -- --nocapture after_power_cuts

# Compares horolog with other products: `just peers --quick`, `just peers --only go,river`.
peers *args:
    benches/peers/run {{args}}

# Builds the rustdoc, including private items.
doc:
    RUSTDOCFLAGS="-D warnings" cargo doc --no-deps --document-private-items

# Runs the micro-benchmarks of the timing wheel and the state machine.
bench *args:
    cargo bench {{args}}

# Counts the instructions that a node executes per task, using valgrind.
instructions:
    benches/instructions

# Starts a demo cluster with a receiver and sample tasks.
demo:
    cargo run --profile demo -- dev --demo

# Injects faults into a cluster and checks it: `just jepsen --minutes 60 --seed 7 --nemesis kill,pause --keep`.
jepsen *args:
    JEPSEN="{{args}}" tests/all --test jepsen-style long -- --ignored --nocapture

# Ages a secured cluster under load and faults, and checks that nothing grows: `just age 30`. Needs root and Redis.
age minutes="90":
    cargo build --release --features redis
    TEST_BINARY=$PWD/target/release/horolog JEPSEN="--age --minutes {{minutes}}" tests/all --test jepsen-style long -- --exact --ignored --nocapture

# `just simulate --seed 7 --trace` replays one seed and prints what happens.
# Simulates a cluster deterministically on one thread: `just simulate --seeds 500 --seconds 60 --jobs 2`.
simulate *args:
    SIMULATE="{{args}}" tests/all --test simulate long -- --ignored --nocapture

# Simulates a year in the life of a cluster, in about ten minutes: `just year --seed 7`.
year *args:
    SIMULATE="{{args}}" tests/all --test simulate a_year -- --ignored --nocapture

# Tests a rolling upgrade under load, from an earlier version (a revision or a binary) to the working tree.
upgrade from="e668cd3":
    TEST_TIMEOUT_SCALE=5 UPGRADE_FROM={{from}} tests/all --test nodes upgrade:: -- --ignored --nocapture

# Tests a rolling upgrade from the first release, whose nodes do not sign their messages.
upgrade-unsigned:
    tests/all --test nodes peers::unsigned_peers -- --ignored --nocapture

# Checks the isolation rule with many seeds.
isolation seeds="10000":
    TEST_TIMEOUT_SCALE=20 ISOLATION_SEEDS={{seeds}} tests/all --test isolation

# Measures real nodes against failing and overloaded receivers: `just receivers path-429`.
receivers cases="":
    cargo build --release
    benches/receivers/run target/release/horolog --only {{quote(cases)}}

# Checks the progress guarantee with one node broken for good: `just progress`, `just progress leader_disk`. Needs root.
progress prefix="":
    tests/all --test nodes progress::cases::soak_{{prefix}} -- --ignored --nocapture

# Compares failover times on slow disks with those of an earlier version (a revision or a binary).
failover baseline="58f1d21":
    FAILOVER_BASELINE={{baseline}} tests/all --test nodes progress::elections -- --ignored --nocapture --test-threads=1

# Checks that `minutes` of saturating load, a dead receiver and equally slow disks do not upset a cluster. Needs root.
stability minutes="30":
    SATURATION_MINUTES={{minutes}} tests/all --test nodes progress::stability -- --ignored --nocapture --test-threads=1

# Backs up a million tasks under load and restores them into a new cluster. Uses a release build.
backup:
    cargo build --release
    TEST_BINARY=$PWD/target/release/horolog tests/all --test nodes million -- --ignored --nocapture

# Runs the full-scale schedule tests (20 minutes in total), or one of them: `just endurance many_schedules`.
endurance which="endurance::":
    cargo test --release --test nodes {{which}} -- --test-threads=1 --ignored --nocapture

# Simulates a power cut at every disk operation of every step.
crash-points *args:
    SIMULATE="{{args}}" tests/all --test simulate at_every_point -- --ignored --nocapture

# Checks determinism: runs each of twenty seeds twice and compares the bytes.
same-bytes *args:
    SIMULATE="{{args}}" tests/all --test simulate twenty_seeds -- --ignored --nocapture

# Add `tests` or `harness` to the names to run only that kind of check.
# Reports which check catches each seeded bug, for all bugs or the named ones.
seeded-bugs *names:
    SEEDED_BUGS="{{names}}" cargo test --features seeded-bugs --test jepsen-style seeded_bugs -- --ignored --nocapture

# Summarises all recorded runs of the fault harness.
jepsen-ledger:
    tests/all --test jepsen-style sums -- --ignored --exact --nocapture

# Checks compatibility with earlier releases. Needs cargo-semver-checks.
compat:
    tests/all --test compat
    cargo semver-checks --baseline-rev 58f1d21 --release-type minor --default-features
    cargo semver-checks --baseline-rev e84fe9e --release-type minor --default-features
    cargo semver-checks --baseline-rev e668cd3 --release-type minor --default-features

# Checks the dependencies against the licence, advisory and ban rules.
deny:
    cargo deny check
    cargo deny --manifest-path clients/rust/Cargo.toml check --config deny.toml

# Type-checks the server and the Rust client with the oldest Rust that they support. The SQL bridge needs a newer one.
msrv version=`sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml`:
    rustup toolchain install {{version}} --profile minimal
    cargo +{{version}} check --locked --workspace --all-targets --features kafka-tls,otlp,redis,s3,sled
    cargo +{{version}} check --locked --manifest-path clients/rust/Cargo.toml

# Builds the binary, packages, image, chart and checksums in target/package.
release:
    deploy/release

# Runs the full CI pipeline.
ci:
    .ci/run
