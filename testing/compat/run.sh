#!/usr/bin/env bash
# `./x compat`: builds the programs of each release from the history, and runs them beside today's.
#
# They are built in a scratch workspace that also has all of today's crates as members. So cargo chooses the same
# features as for `./x check` and `./x test`, and compiles no dependency again.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

source scripts/common.sh
source scripts/stores.sh

CARGO_TARGET_DIR=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
readonly SCRATCH=$CARGO_TARGET_DIR/compat
readonly WORKSPACE=$SCRATCH/workspace

main() {
    local stores only_latest=false arguments=() releases version examples=()
    # With an example among the targets, cargo adds the features that the tests need.
    local targets=(--example hold_a_lock --bin hasp --bin compat-client --bin compat-trials)
    stores=$(chosen_stores "$@")
    read_options "$@"
    mapfile -t releases <testing/compat/releases.txt
    if $only_latest; then releases=("${releases[-1]}"); fi
    for version in "${releases[@]}"; do unpack "${version% *}" "${version#* }"; done

    echo "Building the programs and examples of earlier versions"
    local earlier_targets=()
    create_workspace
    if [ ${#arguments[@]} -eq 0 ]; then
        for version in "${releases[@]}"; do add_examples "${version% *}"; done
    fi
    for version in "${releases[@]}"; do add_programs "${version% *}"; done
    # Today's crates come first, because a build in the scratch workspace would put its paths into them.
    cargo build --quiet --workspace --all-features "${targets[@]}"
    cargo build --quiet --manifest-path "$WORKSPACE/Cargo.toml" --workspace --all-features \
        "${targets[@]}" "${earlier_targets[@]}"

    # One at a time, because some have short leases.
    local example
    for example in "${examples[@]}"; do run_example "${example% *}" "${example##* }"; done
    for version in "${releases[@]}"; do
        HASP_RELEASE=${version% *} HASP_STORES=$stores "$CARGO_TARGET_DIR/debug/compat-trials" "${arguments[@]}"
    done
}

# Sets `only_latest`, and the `arguments` of the trials.
read_options() {
    while [ $# -gt 0 ]; do
        case $1 in
            --latest) only_latest=true ;;
            --stores) shift ;;
            --stores=*) ;;
            *) arguments+=("$1") ;;
        esac
        shift
    done
}

# Writes the files of the commit $2 into the directory of the version $1, unless they are there.
unpack() {
    local tree=$SCRATCH/$1
    if ! git cat-file -e "$2^{commit}" 2>/dev/null; then
        echo "x: this command needs the commit $2 ($1), which is not here." >&2
        echo "In a shallow clone, run: git fetch --unshallow" >&2
        echo "Instead of an archive, use a copy from \`git clone\`. ./x check and ./x test need no history." >&2
        exit 1
    fi
    [ ! -e "$tree/$2" ] || return 0
    rm -rf "$tree"
    mkdir -p "$tree"
    git archive "$2" | tar --extract --touch --directory "$tree"
    # A lock file cannot have two crates with the same name and version.
    sed -i -E "/^(version|lock-[a-z]+) = /s/(version = \"[^\"]*)\"/\1-commit-${2:0:7}\"/" "$tree/Cargo.toml"
    # Only a library can be a dependency.
    if [ -d "$tree/lock-cli" ]; then
        sed -e '1i #![allow(warnings)]' -e 's/^fn main/pub &/' "$tree/lock-cli/src/main.rs" >"$tree/lock-cli/src/lib.rs"
        printf '\n[lib]\nname = "hasp"\n' >>"$tree/lock-cli/Cargo.toml"
        echo 'use hasp::main;' >"$tree/hasp.rs"
    fi
    touch "$tree/$2"
}

create_workspace() {
    local manifest
    rm -rf "$WORKSPACE"
    mkdir -p "$WORKSPACE"
    for manifest in */Cargo.toml; do ln -s "$PWD/${manifest%/*}" "$WORKSPACE/"; done
    ln -s "$PWD/testing" "$WORKSPACE/"
    sed 's|^members = \[|&"earlier/*", |' Cargo.toml >"$WORKSPACE/Cargo.toml"
    cp Cargo.lock "$WORKSPACE/"
}

# Adds a package with the examples of the version $1, which depends on today's crates. Extends `examples`, and
# `targets` or `earlier_targets`.
add_examples() {
    local from=$SCRATCH/$1 suffix=${1//./_} package=$WORKSPACE/earlier/examples-$1 file name program
    mkdir -p "$package/examples"
    sed -e "s/^name = \"lock-examples/&-$suffix/" -e '/^\[lints\]/,$d' \
        -e '/^\[dependencies\]/a lock-kubernetes.workspace = true' "$from/examples/Cargo.toml" >"$package/Cargo.toml"
    printf '[lints.rust]\nwarnings = "allow"\n' >>"$package/Cargo.toml"
    for file in "$from"/{examples,lock-kubernetes}/examples/*.rs; do
        [ -e "$file" ] || continue
        name=$(basename "$file" .rs)
        program=${name}_$suffix
        cp --preserve=timestamps "$file" "$package/examples/$program.rs"
        upgrade_example "$package/examples/$program.rs"
        has_stores_of "$file" || continue
        if ! cmp --silent "$file" "${file#"$from"/}"; then
            earlier_targets+=(--example "$program")
            examples+=("$name of $1 $program")
        elif ! $only_latest; then
            # It is one of today's examples, which `./x check` also runs.
            targets+=(--example "$name")
            examples+=("$name of $1 $name")
        fi
    done
}

# Applies the upgrade steps of the changelog to the example $1.
upgrade_example() {
    local connect='let locks = (Connector::new\(url\)\.with_secrets\(secrets\.clone\(\)\))\.connect\(\)'
    if grep -q PostgresServer:: "$1" && grep -qE "$connect" "$1"; then
        sed -i -E "s/$connect/let store = \1; store.migrate().await?; let locks = store.connect()/" "$1"
    fi
}

# Whether all servers that the example $1 starts are among the chosen `stores`.
has_stores_of() {
    local store
    for store in "${STORES[@]}" kubernetes; do
        if [[ $stores != *$store* ]] && grep -qiE "$store(Server|Nodes|Cluster|Ensemble)::" "$1"; then return 1; fi
    done
}

# Adds a package with `hasp` and `compat-client`, which depends on the crates of the release $1. Extends
# `earlier_targets`.
add_programs() {
    local suffix=${1//./_} package=$WORKSPACE/earlier/programs-$1 crate
    mkdir -p "$package"
    cat >"$package/Cargo.toml" <<MANIFEST
bin = [
    { name = "hasp-$suffix", path = "../../../$1/hasp.rs" },
    { name = "compat-client-$suffix", path = "../../testing/compat/src/client/main.rs" },
]

[package]
name = "programs-$suffix"
edition.workspace = true

[dependencies]
lock-redis = { path = "../../../$1/lock-redis", features = ["deadpool"] }
sqlx.workspace = true
tokio.workspace = true
MANIFEST
    for crate in lock-cli lock-core lock-naive lock-postgres lock-redlock; do
        echo "$crate = { path = \"../../../$1/$crate\" }"
    done >>"$package/Cargo.toml"
    if [ -d "$SCRATCH/$1/lock-kubernetes" ]; then
        echo "lock-kubernetes = { path = \"../../../$1/lock-kubernetes\" }"
        printf '[features]\nkubernetes = ["lock-cli/kubernetes"]\n'
    else
        printf '[lints.rust]\nunexpected_cfgs = "allow"\n'
    fi >>"$package/Cargo.toml"
    earlier_targets+=(--bin "hasp-$suffix" --bin "compat-client-$suffix")
}

# Runs the example $1, which is the program $2.
run_example() {
    local output options=()
    # Up to 0.1.3, the backend of the lesson has the flaw that this trial finds.
    if [[ $2 == own_backend_0_1_[0-3] ]]; then options=(--skip an_overtaken_renewal_does_not_shorten); fi
    if output=$(timeout --foreground 120 "$CARGO_TARGET_DIR/debug/examples/$2" "${options[@]}" 2>&1); then
        echo "example $1 ... ok"
    else
        printf 'example %s ... FAILED\n%s\n' "$1" "$output"
        return 1
    fi
}

main "$@"
