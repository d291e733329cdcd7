# shellcheck shell=bash
# `./x check`: everything except the tests.

check() {
    check_text
    lint
    step "docs" in_lint_folder build_docs
    step "dependency directions" dependency_directions
    step "unused dependencies" unused_dependencies
    step "crates in a user's build" crates_of_users
    step "features bring nothing else" features_bring_nothing_else
    step "only MySQL brings rsa" only_mysql_brings_rsa
    install_cargo_deny
    # Not `advisories`: they need the network, and change without a commit. Use `cargo deny check advisories`.
    step "licences, bans, sources" cargo deny --workspace --all-features --log-level warn check licenses bans sources
    step "packages" package
    step "build programs and examples" build_programs
    local example
    for example in {examples,lock-memory}/examples/*.rs; do
        example=$(basename "$example" .rs)
        step "example $example" "$TARGET/debug/examples/$example"
    done
    step "each benchmark once" cargo test --quiet --workspace --all-features --bench locks -- --test
    # These are the last steps, because they fail if the compiler is newer than the crate that reads its JSON.
    step "list the public API" list_api
    step "docs/api is up to date" compare_api
}

# The checks that build nothing.
check_text() {
    step "formatting" cargo fmt --all --check
    step "lints of scripts" shellcheck x scripts/*.sh benches/tests/{path/cargo,bench/drivers/lock.sh} \
        testing/compat/*.sh docs/rustdoc .ci/run
}

lint() {
    step "lints" in_lint_folder cargo clippy --quiet --workspace --all-targets --all-features -- -D warnings
    step "plain cargo test compiles" in_lint_folder cargo check --quiet --tests
    step "programs for Redis alone" in_lint_folder programs_for_redis
}

# CI names a directory of its own, so that it can lint while the tests use the default one.
in_lint_folder() {
    if [ -n "${HASP_LINT_FOLDER:-}" ]; then local -x CARGO_BUILD_BUILD_DIR=$HASP_LINT_FOLDER; fi
    "$@"
}

install_cargo_deny() {
    if ! cargo deny --version >/dev/null 2>&1; then
        echo "Installing cargo-deny $CARGO_DENY with cargo, which checks the licences (about a minute, once)"
        step "install cargo-deny" cargo install --quiet --locked --debug --version "$CARGO_DENY" cargo-deny
    fi
}

# For `./x packages`. Each of these builds has its own features, and so compiles the dependencies again.
check_features() {
    step "each library by itself" each_library_by_itself
    step "hasp for Redis alone" names_missing_features
}

# With all features of the workspace, so that the tests can reuse this build.
build_programs() {
    cargo build --quiet --workspace --all-features --examples --bin hasp --bin lock-bench --bin compat-interface
}

readonly CARGO_DENY=0.22.3

# In a build of the workspace, a dependency has the features that any of the crates enables. So a crate may compile
# there and fail for its users, who get only the features that this crate enables. Only published crates have users.
each_library_by_itself() {
    local crate features
    for crate in $(published_libraries); do
        cargo clippy --quiet -p "$crate" -- -D warnings || return 1
        cargo check --quiet -p "$crate" --tests || return 1
    done
    for features in redis mysql etcd,local,postgres,zookeeper etcd,postgres,redis,zookeeper,tls-no-provider; do
        cargo clippy --quiet -p lock-any --features "$features" -- -D warnings || return 1
    done
}

# The README's first command, and `hasp` for Redis, must compile without protoc and the clients of the other stores.
programs_for_redis() {
    local programs=(-p lock-bench -p lock-cli --no-default-features --features lock-cli/redis) crates
    crates=$(cargo tree "${programs[@]}" --edges normal,build --prefix none) || return 1
    if grep -E '^(etcd-client|kube|rslock|sqlx|zookeeper-client) ' <<<"$crates"; then return 1; fi
    cargo clippy --quiet "${programs[@]}" -- -D warnings
}

# A `hasp` for Redis must name the feature which the URL of another store needs.
names_missing_features() {
    local url said
    for url in etcd://host mysql://host/database postgres://host/database zookeeper://host kubernetes:shop; do
        said=$(cargo run --quiet -p lock-cli --no-default-features --features redis -- status key --store "$url" 2>&1)
        [[ $? = 64 && $said == *"without the feature \`${url%%:*}\`"* ]] || { echo "$url: $said" && return 1; }
    done
}

# Packs each published crate, which checks its manifest and its readme. Whether the packages build is left to
# `./x packages`, because it takes minutes.
package() {
    # shellcheck disable=SC2046 # one option for each crate
    cargo package --quiet --no-verify --allow-dirty $(published | sed 's/^/-p /')
}

published_libraries() {
    local crate
    for crate in $(published); do
        if [ -f "$crate/src/lib.rs" ]; then echo "$crate"; fi
    done
}

published() { grep -L '^publish = false' -- */Cargo.toml | xargs -n 1 dirname; }
