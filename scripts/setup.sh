# shellcheck shell=bash
# Finds what a command needs and this machine does not have.

readonly OLDEST_REDIS=6.2

# Installs what is missing for these needs, or fails. A need is a store or a tool; see `find_missing`.
setup() {
    local problem
    try_setup "$@"
    problem=$(problem_with linker "$@")
    [ -z "$problem" ] || fail "$problem"
}

# Installs what is missing for these needs, as far as that is possible.
try_setup() {
    local packages=() programs=()
    find_cargo
    if is_among kubernetes "$@"; then setup_kubernetes; fi
    find_missing linker "$@"
    [ ${#packages[@]} -gt 0 ] || return 0
    echo "Missing on this machine:"
    printf '  - %s\n' "${programs[@]}"
    install "${packages[@]}" || true
}

# Prints what is missing for these needs, if anything, and how to install it.
problem_with() {
    local packages=() programs=() list
    find_missing "$@"
    if [ ${#packages[@]} -gt 0 ]; then
        printf -v list '%s, ' "${programs[@]}"
        echo "this machine lacks ${list%, }; $(how_to_install "${packages[@]}")"
    elif is_among redis "$@"; then
        problem_with_redis_version
    fi
}

# Adds the missing programs to the caller's `programs`, and the Debian packages to its `packages`.
find_missing() {
    local need
    for need in "$@"; do
        case $need in
            linker) has cc || lacks "a C compiler and linker" gcc libc6-dev ;;
            # setpriv makes the private servers and the contenders end when their parent process ends.
            setpriv) has setpriv || lacks setpriv util-linux ;;
            memory | local) ;;
            redis) is_named HASP_REDIS_SERVER || has redis-server || lacks redis-server redis-server ;;
            etcd | kubernetes) is_named HASP_ETCD || has etcd || lacks etcd etcd-server ;;
            protoc) has_protoc || lacks "protoc with its include files" protobuf-compiler libprotobuf-dev ;;
            etcdctl) has etcdctl || lacks etcdctl etcd-client ;;
            zookeeper)
                has java || lacks java default-jre-headless
                is_set HASP_ZOOKEEPER_CLASSPATH || [ -e /usr/share/java/zookeeper.jar ] || lacks ZooKeeper zookeeper
                ;;
            postgres) is_named HASP_POSTGRES_BIN /initdb || has_postgres || lacks PostgreSQL postgresql ;;
            # The package mariadb-server would also create a database and a service.
            mysql) is_named HASP_MYSQLD || has_mysql || lacks MariaDB mariadb-server-core ;;
            pgbouncer)
                is_named HASP_PGBOUNCER || has pgbouncer || [ -x /usr/sbin/pgbouncer ] || lacks PgBouncer pgbouncer
                ;;
            browser) is_named HASP_CHROMIUM || has_browser || lacks Chromium chromium ;;
            *) has "$need" || lacks "$need" "$need" ;;
        esac
    done
}

lacks() { is_among "$1" "${programs[@]}" || programs+=("$1") packages+=("${@:2}"); }

# Whether the variable $1 is set. Exits with an error if its value, followed by $2, is not the path of a program.
is_named() {
    is_set "$1" || return 1
    [ -x "${!1}${2:-}" ] || fail "$1 is set, but ${!1}${2:-} is not a program; correct it or unset it"
}

# Whether there is a browser that the tests can use (benches/tests/bench/report/browser.rs).
has_browser() { has chromium || has chromium-browser || has google-chrome || has google-chrome-stable; }

# Whether the tests find the programs of PostgreSQL (lock-testkit/src/server/postgres/program.rs). Debian does not have
# them on PATH.
has_postgres() { compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || { has initdb && has postgres; }; }

# Whether the tests find MariaDB or MySQL (lock-testkit/src/server/mysql.rs).
has_mysql() { has mariadbd || [ -x /usr/sbin/mariadbd ] || [ -x /usr/sbin/mysqld ]; }

# Whether a variable of this name is set.
is_set() { [ -n "${!1:-}" ]; }

# A protoc that does not come from a package has its include files beside it.
has_protoc() {
    local protoc file=include/google/protobuf/empty.proto
    protoc=$(command -v protoc) && { [ -e "/usr/$file" ] || [ -e "$(dirname "$protoc")/../$file" ]; }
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

problem_with_redis_version() {
    local found
    found=$("${HASP_REDIS_SERVER:-redis-server}" --version)
    found=${found#*v=} found=${found%% *}
    at_least "$OLDEST_REDIS" "$found" ||
        echo "redis-server is version $found, and Hasp needs $OLDEST_REDIS or newer; set HASP_REDIS_SERVER to a newer one"
}
