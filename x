#!/usr/bin/env bash
# All commands of this project, for people and for CI.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

main() {
    local command=${1:-help} argument
    shift || true
    # Print help before anything is installed or built.
    for argument in "$@"; do
        case $argument in
            -h | --help)
                print_help "$command"
                return
                ;;
            --) break ;;
        esac
    done
    # Each command has its own line, because in `setup && run_tests` bash would not stop at an error inside `setup`.
    case $command in
        setup)
            setup
            ;;
        compare | report | faults | timeline | mutants | soak | sweep | bench | list)
            # Standard output has only the results, so that a program can read them.
            setup >&2
            build_comparison >&2
            cargo run --release --quiet -p lock-bench -- "$command" "$@"
            ;;
        test)
            setup test
            run_tests "$@"
            ;;
        simulate)
            setup
            simulate "${1:-100000}"
            ;;
        interop)
            setup interop
            interop "$@"
            ;;
        compat)
            setup compat
            compat/run.sh "$@"
            ;;
        packages)
            setup compat
            compat/packages.sh "$@"
            ;;
        check)
            setup check
            check
            ;;
        api)
            setup
            update_api
            ;;
        help | -h | --help)
            print_help "${1:-}"
            ;;
        *)
            usage >&2
            fail "there is no command \`$command\`"
            ;;
    esac
}

usage() {
    cat <<'USAGE'
usage: ./x COMMAND [ARGUMENTS]

To choose a lock:
  compare    compare all strategies: what each one costs, and what breaks it (about three minutes)
  report     write the report of an earlier comparison again
  faults     play faults with all strategies, and check that each breaks or holds as documented
  timeline   play one fault with one strategy, and print what happened step by step
  bench      measure the speed of the strategies, relative to the raw commands of the stores
  list       list the strategies, the steps of each fault, and the anomalies

To work on Hasp:
  setup      install what is missing on this machine; all other commands do this first
  test       run all tests
  check      check formatting, lints, docs, dependencies, examples and the public API
  interop    test that our locks and those of Java, Go, Python and Rust libraries exclude each other
  compat     test that the examples of each release still run, and that its clients share locks with today's
  packages   install Hasp as users do, from its packages and from git, and take a lock
  mutants    check that the faults detect strategies that are wrong on purpose
  soak       inject random faults into one strategy, for as long as you like
  sweep      disturb each message of each strategy in each way, and check that a lock never has two holders
  simulate   simulate the driver, Redlock and the fair lock with random faults, without servers
  api        update the listings of the public API and the copies of the help texts

`./x COMMAND --help` explains a command and its options. The commands start private servers on free ports, and stop them
at the end. They use a server that is already running only if you name it with --servers.

environment:
  HASP_REDIS_SERVER          the redis-server to use, instead of the one on PATH
  HASP_ETCD                  the etcd to use, instead of the one on PATH
  HASP_ZOOKEEPER_CLASSPATH   the class path of a ZooKeeper, instead of Debian's jars
  HASP_POSTGRES_BIN          the folder of PostgreSQL's initdb and postgres, instead of Debian's newest version
  HASP_PGBOUNCER             the pgbouncer to use, instead of the one on PATH or in /usr/sbin
  HASP_CHROMIUM              the Chromium or Chrome for the tests, instead of the one on PATH
USAGE
}

# Prints the help of a command. For the commands of lock-bench it prints a copy from benches/help. A test checks that
# the copies are up to date.
print_help() {
    case $1 in
        '' | help | -h | --help) usage ;;
        setup)
            cat <<'HELP'
Install what is missing on this machine to build and test Hasp.

The command prints what is missing, and installs it with apt-get, using sudo if necessary. On a system without apt-get
it only prints what is missing. It leaves no new service running. All other commands do this first, which takes no time
if nothing is missing.

Usage: ./x setup
HELP
            ;;
        test)
            cat <<'HELP'
Run all tests. The tests start and stop the servers that they need.

Usage: ./x test [ARGUMENTS]

The arguments are passed to `cargo test`, as in `./x test -p lock-redis`. RUST_TEST_THREADS sets how many tests run in
parallel.
HELP
            ;;
        check)
            cat <<'HELP'
Check everything except the tests: formatting, lints, docs, licences, and that the examples run. Also check that crates
depend on each other only as docs/design.md allows, that users of lock-redis build no more crates than before, and that
the public API is the one in docs/api, with everything that was released.

Usage: ./x check
HELP
            ;;
        interop)
            cat <<'HELP'
Test that clients of other lock libraries (Java, Go, Python and Rust) and ours exclude each other on the same locks.

The first run downloads these clients with their own package managers into target/interop, which takes minutes.

Usage: ./x interop [ARGUMENTS]

The arguments select tests by name, as in `./x interop redisson`. With --list the command prints the names.
HELP
            ;;
        compat)
            cat <<'HELP'
Test that upgrades break nobody: the examples of each release run with today's crates, and its `hasp` and libraries
share locks with today's, on every strategy.

The command builds the commits in compat/releases.txt, so it needs a clone with the history.

Usage: ./x compat [ARGUMENTS]

The arguments select tests by name, as in `./x compat redis-fair`, and leave out the examples. With --list the command
prints the names.
HELP
            ;;
        packages)
            cat <<'HELP'
Install Hasp as users do, in a temporary folder, with the newest dependencies that it allows.

The command packs the crates of the last commit, installs `hasp` from these packages and from a git URL, and builds a
program that depends on the packages. Each of the three takes a lock in a private Redis. This takes some minutes, and
needs Rust 1.90 or newer.

Usage: ./x packages
HELP
            ;;
        simulate)
            cat <<'HELP'
Simulate the driver, Redlock and the fair lock with lost and late messages, restarts and drifting clocks. This needs no
servers.

Each seed determines one random run. If a seed fails, the command prints all events of its run.

Usage: ./x simulate [SEEDS]

  SEEDS   the number of seeds [default: 100000]

Environment:
  HASP_SEED   simulate only this seed, and print its events: HASP_SEED=4711 ./x simulate
HELP
            ;;
        api)
            cat <<'HELP'
Update the listings of the public API in docs/api, and the copies of the help texts in benches/help.

Run this after you have changed the API or a help text on purpose, and commit the result with your change.

Usage: ./x api
HELP
            ;;
        *)
            [ -e "benches/help/$1.txt" ] || fail "there is no command \`$1\`; ./x help lists all commands"
            cat "benches/help/$1.txt"
            ;;
    esac
}

# The folder in which cargo builds.
readonly TARGET=${CARGO_TARGET_DIR:-target}

# ---------------------------------------------------------------- setup

readonly OLDEST_REDIS=6.2
# Since this version, Go downloads a newer release by itself if a module requires one.
readonly OLDEST_GO=1.21

setup() {
    find_cargo
    local packages=() reasons=()
    need() { packages+=("$1") reasons+=("$2"); }

    has cc || need "gcc libc6-dev" "a C compiler and linker (cc)"
    has setpriv || need util-linux "setpriv, which stops the servers of the tests when the tests end"
    if is_set HASP_REDIS_SERVER || ! has redis-server; then
        need_program HASP_REDIS_SERVER redis-server "redis-server $OLDEST_REDIS or newer"
    fi
    if is_set HASP_ETCD || ! has etcd; then need_program HASP_ETCD etcd-server "etcd, a store of locks"; fi
    has etcdctl || need etcd-client "etcdctl, which some tests run"
    { has protoc && [ -e /usr/include/google/protobuf/empty.proto ]; } || has_protoc_elsewhere ||
        need "protobuf-compiler libprotobuf-dev" "protoc and its include files, to build the client of etcd"
    has java || need default-jre-headless "java, which runs ZooKeeper"
    if ! is_set HASP_ZOOKEEPER_CLASSPATH && ! [ -e /usr/share/java/zookeeper.jar ]; then
        need zookeeper "ZooKeeper, a store of locks"
    fi
    if is_set HASP_POSTGRES_BIN; then
        [ -x "$HASP_POSTGRES_BIN/initdb" ] ||
            fail "HASP_POSTGRES_BIN=$HASP_POSTGRES_BIN is not a folder with initdb and postgres; correct it or unset it"
    elif ! has_postgres; then
        need postgresql "PostgreSQL, a store of locks"
    fi
    if is_set HASP_PGBOUNCER || ! { has pgbouncer || [ -x /usr/sbin/pgbouncer ]; }; then
        need_program HASP_PGBOUNCER pgbouncer "PgBouncer, through which the tests use PostgreSQL"
    fi
    # Only `interop` needs the languages of the foreign clients.
    if [ "${1:-}" = interop ]; then
        has javac || need default-jdk-headless "a JDK (javac and java)"
        has mvn || need maven "Maven (mvn)"
        has go || need golang-go "Go (go), $OLDEST_GO or newer"
        python3 -c 'import venv, ensurepip' 2>/dev/null || need "python3 python3-venv" "Python with venv (python3)"
    fi

    if [ "${1:-}" = check ] && ! has shellcheck; then need shellcheck "ShellCheck, which checks the scripts"; fi
    if [ "${1:-}" = compat ] && ! has git; then need git "git, which reads the history"; fi

    # Only `test` opens the report of a comparison in a browser.
    if [ "${1:-}" = test ] && { is_set HASP_CHROMIUM || ! has_browser; }; then
        need_program HASP_CHROMIUM chromium "Chromium, which opens the report of a comparison in the tests"
    fi
    # Only `test` runs the queries of the dashboard and of the alerts.
    if [ "${1:-}" = test ] && ! has prometheus; then
        need prometheus "Prometheus, which reads the metrics and the alerts in the tests"
    fi

    if [ ${#packages[@]} -gt 0 ]; then
        # One entry may name several packages.
        # shellcheck disable=SC2206
        packages=(${packages[@]})
        echo "Missing on this machine:"
        printf '  - %s\n' "${reasons[@]}"
        install "${packages[@]}"
    fi
    check_redis_version
}

# Whether there is a browser that the tests can use (benches/tests/report/browser.rs).
has_browser() { has chromium || has chromium-browser || has google-chrome || has google-chrome-stable; }

# Whether the tests find the programs of PostgreSQL (lock-testkit/src/server/postgres/program.rs). Debian does not have
# them on PATH.
has_postgres() { compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || { has initdb && has postgres; }; }

# Whether a variable of this name is set.
is_set() { [ -n "${!1:-}" ]; }

# Checks the program that the variable $1 names. If the variable is not set, adds the package $2 to the missing ones.
need_program() {
    if ! is_set "$1"; then
        need "$2" "$3"
    elif ! [ -x "${!1}" ]; then
        fail "$1=${!1} is not a program; correct it or unset it"
    fi
}

# A protoc that does not come from a package has its include files beside it.
has_protoc_elsewhere() {
    local protoc
    protoc=$(command -v protoc) && [ -e "$(dirname "$protoc")/../include/google/protobuf/empty.proto" ]
}

# Finds cargo, and checks that it is at least as new as the `rust-version` in Cargo.toml.
find_cargo() {
    local needed found
    needed=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
    has cargo || PATH=$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
    if ! has cargo; then
        fail "cargo is not on PATH, and Hasp needs Rust $needed or newer. Install it with rustup (https://rustup.rs)," \
            "or from your distribution if its packages are new enough."
    fi
    found=$(cargo --version)
    found=${found#cargo } found=${found%% *}
    at_least "$needed" "${found%%-*}" && return
    if has rustup; then
        fail "Hasp needs Rust $needed or newer, and this is $found. Run: rustup update stable"
    fi
    fail "Hasp needs Rust $needed or newer, and $(command -v cargo) is $found. Install a newer one with rustup" \
        "(https://rustup.rs)."
}

check_redis_version() {
    local server=${HASP_REDIS_SERVER:-redis-server} found
    found=$("$server" --version)
    found=${found#*v=} found=${found%% *}
    at_least "$OLDEST_REDIS" "$found" && return
    fail "$(command -v "$server") is version $found, and Hasp needs $OLDEST_REDIS or newer;" \
        "set HASP_REDIS_SERVER to a newer redis-server"
}

install() {
    local install_command="apt-get update && apt-get install --yes --no-install-recommends $*"
    if ! has apt-get; then
        fail "This system has no apt-get. Install what is listed above with its own package manager, then try again."
    fi
    local as_root=()
    if [ "$(id -u)" -ne 0 ]; then
        # Without a terminal, sudo cannot ask for a password.
        if ! has sudo || ! { sudo -n true 2>/dev/null || [ -t 0 ]; }; then
            fail "The installation needs root, but sudo is missing or would ask for a password." \
                "Run as root: $install_command"
        fi
        as_root=(sudo)
    fi
    echo "Installing with${as_root[*]:+ sudo} apt-get: $* (no service will be left running)"
    # A separate shell runs everything that needs root, so that its traps clean up after all of it.
    if ! "${as_root[@]}" bash -c "$(declare -f apt_install); apt_install \"\$@\"" apt_install "$@"; then
        fail "The installation failed; see the message of apt-get above. Fix the cause, or run as root:" \
            "$install_command"
    fi
}

# Installs packages and leaves their services neither running nor enabled. Debian starts a service when its package is
# installed, unless policy-rc.d answers 101 (invoke-rc.d(8)); an existing policy is restored in every case.
apt_install() {
    set -euo pipefail
    is_installed() {
        dpkg-query --show --showformat '${db:Status-Status}\n' "$1" 2>/dev/null | grep -qx installed
    }
    # The packages that contain a service, each with the name of the service.
    new_services=()
    for service in redis-server:redis-server etcd-server:etcd postgresql:postgresql pgbouncer:pgbouncer \
        prometheus:prometheus; do
        if [[ " $* " == *" ${service%:*} "* ]] && ! is_installed "${service%:*}"; then new_services+=("${service#*:}"); fi
    done
    log=$(mktemp)
    policy=/usr/sbin/policy-rc.d
    kept=$policy.kept-by-hasp
    # Debian's package also creates a database, unless this folder has a file that says otherwise (pg_createcluster(1)).
    clusters=/etc/postgresql-common/createcluster.d
    # shellcheck disable=SC2317 # the trap calls it
    restore() {
        rm -f "$log" "$clusters/hasp.conf"
        rmdir "$clusters" "${clusters%/*}" 2>/dev/null || true
        if [ -e "$kept" ] || [ -L "$kept" ]; then mv -f "$kept" "$policy"; else rm -f "$policy"; fi
    }
    trap restore EXIT
    trap 'exit 130' HUP INT TERM

    if { [ -e "$policy" ] || [ -L "$policy" ]; } && ! grep -qs '^# hasp' "$policy"; then mv -f "$policy" "$kept"; fi
    printf '#!/bin/sh\n# hasp: no service is started while ./x setup installs\nexit 101\n' >"$policy"
    chmod 755 "$policy"
    mkdir -p "$clusters"
    echo "create_main_cluster = false" >"$clusters/hasp.conf"

    export DEBIAN_FRONTEND=noninteractive
    quietly() { "$@" >"$log" 2>&1 </dev/null || { cat "$log" >&2 && return 1; }; }
    quietly apt-get update -o DPkg::Lock::Timeout=120 || return 1
    quietly apt-get install --yes --no-install-recommends -o DPkg::Lock::Timeout=120 "$@" || return 1

    if [ -d /run/systemd/system ] && [ ${#new_services[@]} -gt 0 ]; then
        systemctl disable --quiet "${new_services[@]}"
    fi
}

# ---------------------------------------------------------------- test, build

run_tests() {
    # The tests mostly wait for their servers, so run more tests in parallel than there are cores.
    export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((3 * $(nproc)))}
    if [ $# -gt 0 ]; then
        cargo test "$@" --all-features
    else
        run_all_tests
    fi
}

# Cargo runs one test program after another, and most of them wait for servers. So this runs two at a time: one that
# plays faults, and one of the others. Two that play faults would be too slow for short leases.
run_all_tests() {
    local programs faults others failed=0
    # For each test program, a line with the folder of its crate and its path.
    programs=$(cargo test --workspace --all-features --no-run --message-format=json-render-diagnostics |
        sed -nE 's|.*"manifest_path":"([^"]*)/Cargo.toml".*"test":true\},"f.*"executable":"([^"]*)".*|\1 \2|p' | sort)
    faults=$(grep -E '/(benches|lock-lab) ' <<<"$programs")
    others=$(grep -vE '/(benches|lock-lab) ' <<<"$programs")
    export -f run_programs
    printf '%s\0' "$faults" "$others" | xargs -0 -n 1 -P 2 bash -c 'run_programs <<<"$1"' run_programs || failed=1
    cargo test --workspace --all-features --doc || failed=1
    [ "$failed" = 0 ] || fail "some tests failed; search for \`FAILED\` above"
}

# Runs test programs one after another. Prints the output of each when it ends, so that two of them do not mix.
run_programs() {
    local folder program output failed=0
    while read -r folder program; do
        output=$(cd "$folder" && "$program" 2>&1 </dev/null) || { failed=1 && output+=$'\n'"FAILED: $program"; }
        printf '\n     Running %s in %s\n%s\n' "${program##*/}" "${folder##*/}" "$output"
    done
    return "$failed"
}

# This build shows cargo's progress, because the first one takes minutes.
build_comparison() {
    echo "Building (takes minutes the first time, and seconds afterwards)"
    cargo build --release -p lock-bench
}

# ---------------------------------------------------------------- simulate

# Simulates the driver, Redlock's rounds and the queue of the fair lock (docs/testing.md, "Simulation").
simulate() {
    local seeds=$1 crate
    [[ $seeds =~ ^[1-9][0-9]{0,17}$ ]] || fail "\`$seeds\` is not a number of seeds; try: ./x simulate 100000"
    for crate in lock-core lock-redlock lock-redis; do
        echo "Simulating $crate"
        HASP_SEEDS=$seeds cargo test --release --quiet -p "$crate" --lib simulation:: -- --nocapture
    done
}

# ---------------------------------------------------------------- interop

interop() {
    local found pin client missing=()
    found=$(go version)
    found=${found#go version go} found=${found%% *}
    at_least "$OLDEST_GO" "$found" ||
        fail "$(command -v go) is version $found, and this command needs $OLDEST_GO or newer;" \
            "put a newer one on PATH (https://go.dev/dl)"

    for pin in interop/drivers/*/{pom.xml,go.mod,requirements.txt}; do
        [ -e "$pin" ] || continue
        client=$(basename "$(dirname "$pin")")
        is_fetched "$client" || missing+=("$client")
    done
    if [ ${#missing[@]} -gt 0 ]; then
        echo "Downloading the foreign clients into $TARGET/interop with their package managers (takes minutes):"
        for client in "${missing[@]}"; do
            step "fetch $client" fetch "$client"
        done
    fi
    # With an example among the targets, cargo chooses the features of the tests, and reuses their build.
    cargo build --quiet --workspace --all-features --example hold_a_lock --bin lock-interop
    HASP_INTEROP=$(realpath "$TARGET/interop") "$TARGET/debug/lock-interop" "$@"
}

# Whether a client has been downloaded, and its driver has been built since the last change of its files.
is_fetched() {
    local file
    for file in "interop/drivers/$1"/*; do
        [ "$TARGET/interop/$1/done" -nt "$file" ] || return 1
    done
}

# Downloads a client in the version that its pom.xml, go.mod or requirements.txt names, and builds its driver.
fetch() {
    local from=$PWD/interop/drivers/$1 into cache
    mkdir -p "$TARGET/interop"
    cache=$(realpath "$TARGET/interop") into=$cache/$1
    rm -rf "$into"
    mkdir "$into"
    if [ -e "$from/pom.xml" ]; then
        mvn --batch-mode --quiet --file "$from/pom.xml" -Dmaven.repo.local="$cache/maven" \
            "org.apache.maven.plugins:maven-dependency-plugin:$MAVEN_DEPENDENCY:copy-dependencies" \
            -DincludeScope=runtime -DoutputDirectory="$into/lib" &&
            javac -Xlint:all -Werror -cp "$into/lib/*" -d "$into/classes" "$from/Driver.java" || return 1
    elif [ -e "$from/go.mod" ]; then
        GOMODCACHE=$cache/go go build -C "$from" -modcacherw -buildvcs=false -o "$into/driver" . || return 1
    else
        python3 -m venv "$into" &&
            "$into/bin/python" -m pip --disable-pip-version-check install --quiet --requirement "$from/requirements.txt" ||
            return 1
    fi
    touch "$into/done"
}

readonly MAVEN_DEPENDENCY=3.8.1

# ---------------------------------------------------------------- check

check() {
    step "formatting" cargo fmt --all --check
    step "lints" cargo clippy --quiet --workspace --all-targets --all-features -- -D warnings
    step "lints of scripts" lint_scripts
    step "each library by itself" each_library_by_itself
    step "docs" build_docs
    step "dependency directions" dependency_directions
    step "crates in a user's build" crates_of_users
    if ! cargo deny --version >/dev/null 2>&1; then
        echo "Installing cargo-deny $CARGO_DENY with cargo, which checks the licences (about a minute, once)"
        step "install cargo-deny" cargo install --quiet --locked --debug --version "$CARGO_DENY" cargo-deny
    fi
    # Not `advisories`: they need the network, and change without a commit. Use `cargo deny check advisories`.
    step "licences, bans, sources" cargo deny --all-features --log-level warn check licenses bans sources
    step "packages" package
    step "build programs and examples" build_programs
    local example
    for example in examples/examples/*.rs; do
        example=$(basename "$example" .rs)
        step "example $example" cargo run --quiet --all-features --example "$example"
    done
    step "links in the documentation" cargo test --quiet --workspace --all-features --test links
    # These are the last steps, because they fail if the compiler is newer than the crate that reads its JSON.
    step "list the public API" list_api
    step "released API is kept" keeps_released_api
    step "docs/api is up to date" compare_api
}

lint_scripts() { shellcheck compat/*.sh docs/rustdoc .ci/run && shellcheck --severity=warning x; }

# With all features of the workspace, so that the tests can reuse this build.
build_programs() {
    cargo build --quiet --workspace --all-features --examples --bin hasp --bin lock-bench --bin compat-interface
}

readonly CARGO_DENY=0.20.2

# Each crate, and the crates of this workspace that it may depend on (docs/design.md, section 1). `*` means all crates,
# and `-` none. This does not apply to dev-dependencies.
readonly DIRECTIONS='
lock-clock     -
lock-core      -
lock-memory    lock-core
lock-naive     lock-core
lock-redis     lock-core
lock-redlock   lock-core lock-redis
lock-etcd      lock-core
lock-postgres  lock-core
lock-zookeeper lock-core
lock-testkit   lock-core
lock-lab       lock-core lock-memory lock-naive lock-redis lock-redlock lock-etcd lock-zookeeper lock-postgres lock-testkit lock-clock
lock-cli       lock-core lock-redis lock-redlock lock-etcd lock-postgres lock-zookeeper
lock-bench     *
lock-examples  *
lock-compat    *
lock-interop   *
lock-docs      *
'

# In a build of the workspace, a dependency has the features that any of the crates enables. So a crate may compile
# there and fail for its users, who get only the features that this crate enables. Only published crates have users.
each_library_by_itself() {
    local crate
    for crate in $(published_libraries); do
        cargo clippy --quiet -p "$crate" -- -D warnings || return 1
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

dependency_directions() {
    local tree crate dependency depth line allowed broken=0
    tree=$(cargo tree --workspace --all-features --edges normal,build --depth 1 --prefix depth) || return 1
    while read -r line; do
        depth=${line:0:1} line=${line:1}
        # Crates of this workspace are printed with their path; a `*` marks one that was printed before.
        [[ $line == *"($PWD"* ]] || continue
        if [ "$depth" = 0 ]; then
            crate=${line%% *}
            if ! allowed=$(awk -v crate="$crate" '$1 == crate { $1 = ""; print; found = 1 } END { exit !found }' <<<"$DIRECTIONS"); then
                echo "$crate is not in the table DIRECTIONS of ./x; add it, with the crates that it may depend on"
                broken=1
            fi
        else
            dependency=${line%% *}
            if [[ "$allowed " != *" $dependency "* && $allowed != " *" ]]; then
                echo "$crate depends on $dependency, which docs/design.md, section 1, does not allow"
                broken=1
            fi
        fi
    done <<<"$tree"
    return "$broken"
}

# The most crates that a user of lock-redis builds. Each one makes the first build of every user longer.
readonly MOST_CRATES=76

# Counts them for one platform, so that the number is the same on every machine.
crates_of_users() {
    local list="cargo tree -p lock-redis --target x86_64-unknown-linux-gnu -e normal,build --prefix none --no-dedupe"
    local crates count
    crates=$($list) || return 1
    count=$(sort -u <<<"$crates" | wc -l)
    [ "$count" -gt "$MOST_CRATES" ] || return 0
    echo "A user of lock-redis builds $count crates, and MOST_CRATES in ./x allows $MOST_CRATES."
    echo "To see which are new, run this with and without your change: $list | sort -u"
    echo "To see what needs one of them: cargo tree -p lock-redis -e normal,build --invert CRATE"
    echo "If users gain from the new ones, raise MOST_CRATES, and say in the commit what they gain."
    return 1
}

# ---------------------------------------------------------------- public API

# Builds the docs, which checks them. `--output-format=html` is the default, but for published crates docs/rustdoc
# replaces this flag to write JSON. The flag also makes cargo distinguish these docs from those of `cargo doc`.
build_docs() {
    local -x RUSTDOC=$PWD/docs/rustdoc RUSTDOCFLAGS="-D warnings --output-format=html"
    cargo doc --quiet --workspace --no-deps --all-features || return 1
    # `cargo doc --workspace --open` opens the first crate by name. This must be lock-core, whose page has a map of the
    # others. So the crates before it have `doc = false`, and are built only if they are named.
    cargo doc --quiet --no-deps --all-features --lib --bins -p lock-bench -p lock-cli -p lock-clock
}

# Updates the copies of the help texts of lock-bench's commands.
update_help() {
    local help
    for help in benches/help/*.txt; do
        "$TARGET/debug/lock-bench" help "$(basename "$help" .txt)" >"$help"
    done
    "$TARGET/debug/lock-bench" __schema >docs/compare.schema.json
}

update_api() {
    step "docs" build_docs
    step "build programs and examples" build_programs
    update_help
    step "list the public API" list_api
    rm -rf docs/api
    cp -r "$TARGET/api" docs/api
    step "released API is kept" keeps_released_api
    echo "docs/api and benches/help are up to date. To see what changed: git diff docs/api benches/help"
}

compare_api() {
    diff --recursive --new-file --unified=0 docs/api "$TARGET/api" && return
    echo
    echo "The public API differs from docs/api (- is listed, + is new)."
    echo "If you changed it on purpose, run ./x api, and commit the listings with your change."
    return 1
}

# Writes a listing for each published library, for `hasp`, for this script, and for the metrics.
list_api() {
    rm -rf "$TARGET/api"
    "$TARGET/debug/compat-interface" list "$TARGET" "$TARGET/api"
}

keeps_released_api() { "$TARGET/debug/compat-interface" compare compat/released "$TARGET/api"; }

# ---------------------------------------------------------------- helpers

# Runs a command, and prints only the name $1 and the time that it took. If the command fails, prints its output and
# exits.
step() {
    local name=$1 started=$SECONDS output
    shift
    printf '%-32s' "$name"
    if output=$("$@" 2>&1 </dev/null); then
        printf 'ok %5d s\n' $((SECONDS - started))
    else
        printf 'FAILED after %d s: %s\n\n%s\n' $((SECONDS - started)) "$*" "$output"
        exit 1
    fi
}

has() { command -v "$1" >/dev/null 2>&1; }

# Whether version $2 is at least version $1.
at_least() {
    printf '%s\n' "$1" "$2" | sort -C -V
}

fail() {
    echo "x: $*" >&2
    exit 1
}

main "$@"
