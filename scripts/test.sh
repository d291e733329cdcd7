# shellcheck shell=bash
# `./x test`: chooses the tests of a tier. scripts/programs.sh runs them.

run_tests() {
    local stores arguments=() is_whole=true tier=libraries
    stores=$(chosen_stores "$@")
    while [ $# -gt 0 ]; do
        case $1 in
            --stores | --strategy) is_whole=false && shift ;;
            --stores=* | --strategy=*) is_whole=false ;;
            --tools | --full)
                is_among "$tier" libraries "${1#--}" || misuse "--full includes --tools; leave out one of them"
                tier=${1#--}
                ;;
            --) arguments+=("$@") && break ;;
            *) arguments+=("$1") ;;
        esac
        shift || fail "--strategy needs a list of names"
    done
    $is_whole || [ "$tier" != tools ] || misuse "the tools need all stores; try ./x faults with these stores instead"
    if [ "$tier" = full ]; then export HASP_FULL=1; fi
    setup_tests

    # The output of each test program.
    LOGS=$(mktemp -d)
    trap 'rm -rf "$LOGS"' EXIT
    # Incremental builds would need several times the space.
    export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}
    if [ ${#arguments[@]} -gt 0 ]; then test_with_cargo "${arguments[@]}"; else "test_$tier"; fi
    print_totals
    [ ! -e "$LOGS/failed" ]
}

setup_tests() {
    local others=()
    # These two are also tested with the address of another kind of server.
    if [[ $stores =~ etcd|zookeeper ]]; then others+=(redis); fi
    if [[ $stores == *zookeeper* ]]; then others+=(etcd); fi
    # The tests of `hasp` are one program with the clients of all stores, and the lab guards its counters in Redis.
    if [[ $stores == *kubernetes* ]]; then others+=(protoc redis); fi
    if $is_whole && { [ "$tier" != libraries ] || [ ${#arguments[@]} -gt 0 ]; }; then others+=(browser prometheus); fi
    setup_stores "$stores" jq "${others[@]}"
}

test_with_cargo() {
    local crates=(--workspace --exclude=lock-kubernetes "$(features_without_kubernetes)")
    if [[ " $*" =~ \ (-p|--package|--workspace|--manifest-path) ]]; then
        crates=(--all-features)
        if [[ " $*" =~ lock-(any|cli|kubernetes|lab)|--workspace ]]; then setup kubernetes; fi
    elif ! $is_whole; then
        mapfile -t crates < <(packages_of "$stores" && echo --all-features)
    fi
    if is_among --all-features "$@"; then mapfile -t crates < <(printf '%s\n' "${crates[@]}" | grep -v -- -features); fi
    RUST_TEST_THREADS=$(waiting_threads) cargo test "${crates[@]}" "$@" | tee "$LOGS/cargo.log" ||
        record_failure "cargo test" "$LOGS/cargo.log"
}

test_libraries() {
    local crates others store
    others=$(grep -vx kubernetes <<<"$stores" || true)
    if $is_whole; then
        test_part true
    elif [ -n "$others" ]; then
        mapfile -t crates < <(packages_of "$others")
        run_programs "${crates[*]} --all-features" ""
        for store in $others; do test_connections "$store"; done
    fi
    if [ "$others" != "$stores" ]; then test_kubernetes; fi
}

# The rules of a connection on the store $1. Their table is in lock-any, whose features choose the stores.
test_connections() {
    [ "$1" != memory ] && [ "$1" != local ] || return 0
    begin_programs 1
    run_program "lock-any connections" . cargo test --package=lock-any --features="$1" --test=connections "$1::"
}

test_tools() { SKIPPED=on_kubernetes:: test_part false; }

# Tests the published crates if $1 is true, and the others if it is false; but nothing on Kubernetes. Cargo chooses the
# features of dependencies by the selected crates, so this selects as many crates as possible, and names the
# targets. Then the two parts and `./x check` share one build.
test_part() {
    local options
    options=$(cargo metadata --no-deps --format-version 1 | jq --raw-output --argjson published "$1" '
        def is_tested: (.publish != []) == $published and .name != "lock-kubernetes";
        def is_excluded: (is_tested | not) and any(.targets[]; .kind == ["lib"]);
        # The feature of lock-bench counts for the dependencies, although nothing of lock-bench is built here.
        def features: .name as $crate | .features | keys[]
            | select(. != "kubernetes" or $crate == "lock-bench") | "\($crate)/\(.)";
        [
            (.packages[] | select(is_excluded) | "--exclude=\(.name)"),
            if $published then "--features=\([.packages[] | select(is_excluded | not) | features] | join(","))"
            else "--all-features" end
        ],
        [.packages[] | select(is_tested).targets[] | select(.test and .kind != ["lib"]) | "--\(.kind[0])=\(.name)"]
        | unique | join(" ")')
    run_programs "--workspace ${options%$'\n'*}" "--lib ${options#*$'\n'}"
}

test_full() {
    local strategies strategy in_lab
    in_lab=$(stores_in_lab "$stores")
    test_libraries
    if $is_whole; then
        test_tools
    elif [ -n "$in_lab" ]; then
        run_command ./x faults --stores "${in_lab//$'\n'/,}"
    fi
    if $is_whole; then run_command ./x test --full --stores kubernetes; fi
    if [ -n "$in_lab" ]; then run_command ./x compat --stores "${in_lab//$'\n'/,}"; fi
    strategies=$(for store in $stores; do sound_strategies_of "$store"; done)
    [ -n "$strategies" ] || return 0
    run_command ./x sweep --strategy "${strategies//$'\n'/,}"
    strategies=$(for store in $in_lab; do sound_strategies_of "$store"; done)
    for strategy in $strategies; do run_command ./x soak --strategy "$strategy" --seconds 30; done
}

# Cargo's options for the crates whose tests need only the stores in the list $1.
packages_of() {
    local store
    printf -- '--package=%s\n' lock-core lock-memory
    for store in $1; do
        case $store in
            memory) ;;
            redis) printf -- '--package=%s\n' lock-naive lock-redis lock-redlock ;;
            *) echo "--package=lock-$store" ;;
        esac
    done
}
