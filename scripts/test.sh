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
    if $is_whole && { [ "$tier" != libraries ] || [ ${#arguments[@]} -gt 0 ]; }; then others+=(browser prometheus); fi
    setup_stores "$stores" jq "${others[@]}"
}

test_with_cargo() {
    local crates=(--workspace)
    $is_whole || mapfile -t crates < <(packages_of "$stores")
    if [[ " $*" =~ \ (-p|--package|--workspace|--manifest-path) ]]; then crates=(); fi
    is_among --all-features "$@" || crates+=(--all-features)
    RUST_TEST_THREADS=$(waiting_threads) cargo test "${crates[@]}" "$@" | tee "$LOGS/cargo.log" ||
        record_failure "cargo test" "$LOGS/cargo.log"
}

test_libraries() {
    local crates
    if $is_whole; then
        test_part true
    else
        mapfile -t crates < <(packages_of "$stores")
        run_programs "${crates[*]}" ""
    fi
}

test_tools() { test_part false; }

# Tests the published crates if $1 is true, and the others if it is false. Cargo chooses the features of dependencies by
# the selected crates, so this keeps all of them selected that it can, and names the targets. Then the two parts and
# `./x check` share one build.
test_part() {
    local options
    options=$(cargo metadata --no-deps --format-version 1 | jq --raw-output --argjson published "$1" '
        def is_tested: (.publish != []) == $published;
        [.packages[] | select((is_tested | not) and any(.targets[]; .kind == ["lib"])) | "--exclude=\(.name)"],
        [.packages[] | select(is_tested).targets[] | select(.test and .kind != ["lib"]) | "--\(.kind[0])=\(.name)"]
        | unique | join(" ")')
    run_programs "--workspace ${options%$'\n'*}" "--lib ${options#*$'\n'}"
}

test_full() {
    local strategies strategy list=${stores//$'\n'/,}
    test_libraries
    if $is_whole; then test_tools; else run_command ./x faults --stores "$list"; fi
    run_command ./x compat --stores "$list"
    strategies=$(for store in $stores; do sound_strategies_of "$store"; done)
    [ -n "$strategies" ] || return 0
    run_command ./x sweep --strategy "${strategies//$'\n'/,}"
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
