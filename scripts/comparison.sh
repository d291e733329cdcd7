# shellcheck shell=bash
# The commands of lock-bench: installs and builds what a command line needs, and runs it.

lock_bench() {
    local features=() missing=()
    check_options "$@"
    # Standard output has only the results, so that a program can read them.
    case $1 in
        list | report | template)
            find_cargo
            has cc || fail "$(problem_with linker)"
            ;;
        *) prepare_stores "$@" >&2 ;;
    esac
    if [ "$1" = mutants ]; then
        # `mutants` measures nothing and runs tests, so it shares the tests' build. With an example among the targets,
        # cargo chooses the features of the tests.
        cargo build --workspace --all-features --example hold_a_lock --bin lock-bench
        exec "$TARGET/debug/lock-bench" "$@"
    fi
    build_lock_bench >&2
    # An fsync costs nothing on tmpfs, so the servers that are measured need a directory on a disk.
    if ! is_set TMPDIR && [ "$(stat --file-system --format %T /tmp)" = tmpfs ] && [ -w /var/tmp ]; then
        export TMPDIR=/var/tmp
    fi
    exec cargo run --quiet "${LOCK_BENCH_BUILD[@]}" --features "${features[*]}" -- "$1" "${missing[@]}" "${@:2}"
}

readonly LOCK_BENCH_BUILD=(--profile comparison -p lock-bench --no-default-features)

# Finds the usual mistakes before anything is installed or built for them. lock-bench finds the others.
check_options() {
    local argument
    for argument in "${@:2}"; do
        [ "$argument" != -- ] || break
        argument=${argument%%=*}
        if [[ $argument == --* ]] && ! grep -qE -- "^ +$argument( |$)" "benches/help/$1.txt"; then
            misuse "\`./x $1\` has no option $argument; see ./x $1 --help"
        fi
    done
    if is_among "$1" timeline soak && [ -z "$(values_of --strategy "$@" && values_of --docs "$@")" ]; then
        misuse "\`./x $1\` needs --strategy NAME; see ./x $1 --help"
    fi
}

# Installs the stores of a command line, and adds their features to `features`. For a store that cannot be installed,
# `compare` gets an option in `missing`, and the other commands fail.
prepare_stores() {
    local chosen own stores store needs problem
    chosen=$(chosen_stores "$@")
    is_among "$1" sweep bench || refuse_outside_lab "$@"
    # These two use MySQL only if it is named.
    if [[ $* != @(bench|sweep)*mysql* ]]; then chosen=$(stores_in_lab "$chosen"); fi
    # The tables of faults have a column for every store.
    if [ "$1" = faults ] && [ -n "$(values_of --docs "$@")" ] && ! is_among --peers "$@"; then
        chosen+=$'\n'kubernetes
    fi
    own=$(values_of --servers "$@" | sed -nE 's/^(etcd|zookeeper|postgres)=.*/\1/p')
    # Costs are relative to the raw commands of Redis, and some faults guard a counter there.
    stores=$(printf '%s\n' redis "$chosen" "$own" | sort -u)
    mapfile -t needs < <(for store in $stores; do needs_in_run "$store" "$own" "$@"; done)
    try_setup setpriv "${needs[@]}"
    problem=$(problem_with linker setpriv)
    [ -z "$problem" ] || fail "$problem"

    for store in $stores; do
        mapfile -t needs < <(needs_in_run "$store" "$own" "$@")
        problem=$(problem_with "${needs[@]}")
        if [ -z "$problem" ]; then
            is_among "$store" memory local redis || features+=("$store")
        elif [ "$1" = compare ] && [[ $own != *$store* ]]; then
            echo "Continuing without a private $store server."
            missing+=(--missing "$store=$store, because $problem")
        else
            fail "$problem"
        fi
    done
    if [[ $chosen == *redis* ]] && measures_peers "$@"; then features+=(rslock); fi
    if is_among --peers "$@"; then prepare_peers "$chosen" "$@"; fi
}

# Fetches the peers of the stores in the list $1, for the command line that follows. If Node is missing or too old,
# its library gets an option in `missing`.
prepare_peers() {
    local problem=""
    require_languages "$1"
    if [[ $1 == *redis* ]]; then problem=$(problem_with_node); fi
    if [ -n "$problem" ]; then
        # The table of the manual must keep all its rows.
        [ -z "$(values_of --docs "${@:2}")" ] || fail "$problem"
        echo "Continuing without node-redlock, because $problem"
        missing+=("--missing-peers=node-redlock,node-redlock-quorum")
    fi
    fetch_libraries "$1" ${problem:+node-redlock}
}

# What the store $1 needs for the command line that begins at $3. $2 lists the stores that run on the user's servers.
needs_in_run() {
    client_needs "$1"
    [[ $2 != *$1* ]] || return 0
    echo "$1"
    if ! is_among "$3" compare bench || is_among --full "${@:4}"; then tool_needs "$1"; fi
    if [ "$1" = etcd ] && is_among --peers "${@:4}"; then echo etcdctl; fi
}

measures_peers() { [ "$1" = bench ] || is_among --peers "$@" || { [ "$1" = compare ] && ! is_among --quick "$@"; }; }

# Builds with `features`. If the last build included them all, its features are used instead, to avoid a rebuild.
build_lock_bench() {
    local record=$TARGET/lock-bench-features last=() feature is_enough=true
    if [ -e "$record" ]; then read -ra last <"$record"; fi
    for feature in "${features[@]}"; do is_among "$feature" "${last[@]}" || is_enough=false; done
    if is_among etcd "${last[@]}" && ! has_protoc; then is_enough=false; fi
    if $is_enough; then features=("${last[@]}"); fi
    echo "Building (takes minutes the first time, and seconds afterwards)"
    cargo build "${LOCK_BENCH_BUILD[@]}" --features "${features[*]}"
    mkdir -p "$TARGET"
    echo "${features[*]}" >"$record"
}
