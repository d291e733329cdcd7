# shellcheck shell=bash
# `./x test`: runs the tests, shows their progress, and adds up the results.

run_tests() {
    local stores crates arguments=() others=() is_whole=true status=0
    stores=$(chosen_stores "$@")
    while [ $# -gt 0 ]; do
        case $1 in
            --stores | --strategy) is_whole=false && shift ;;
            --stores=* | --strategy=*) is_whole=false ;;
            --) arguments+=("$@") && break ;;
            *) arguments+=("$1") ;;
        esac
        shift || fail "--strategy needs a list of names"
    done
    if $is_whole; then
        setup_stores "$stores" jq browser prometheus
        crates=(--workspace)
    else
        # These two are also tested with the address of another kind of server.
        if [[ $stores =~ etcd|zookeeper ]]; then others+=(redis); fi
        if [[ $stores == *zookeeper* ]]; then others+=(etcd); fi
        setup_stores "$stores" jq "${others[@]}"
        mapfile -t crates < <(crates_of "$stores" | sed 's/^/--package=/')
    fi
    if [[ " ${arguments[*]}" =~ \ (-p|--package|--workspace|--manifest-path) ]]; then crates=(); fi

    # The tests mostly wait for their servers, so run more tests in parallel than there are cores.
    export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((3 * $(nproc)))}
    # The output of each test program that has ended.
    LOGS=$(mktemp -d)
    trap 'rm -rf "$LOGS"' EXIT
    if [ ${#arguments[@]} -gt 0 ]; then
        is_among --all-features "${arguments[@]}" || crates+=(--all-features)
        cargo test "${crates[@]}" "${arguments[@]}" | tee "$LOGS/cargo" || status=$?
        [ "$status" = 0 ] || echo "FAILED: cargo test" >>"$LOGS/cargo"
    else
        run_side_by_side "${crates[@]}" --all-features || status=1
    fi
    print_totals
    return "$status"
}

# The crates whose tests need only the stores in the list $1.
crates_of() {
    local store
    printf '%s\n' lock-core lock-memory
    for store in $1; do
        case $store in
            memory) ;;
            redis) printf '%s\n' lock-naive lock-redis lock-redlock ;;
            *) echo "lock-$store" ;;
        esac
    done
}

# Cargo runs one test program after another, and most of them wait for servers. So this runs two at a time: one that
# plays faults, and one of the others. Two that play faults would be too slow for short leases.
run_side_by_side() {
    local programs failed=0
    programs=$(cargo test "$@" --no-run --message-format=json-render-diagnostics | jq --slurp '
        map(select(.profile.test and .executable)
            | {folder: (.manifest_path | rtrimstr("/Cargo.toml")), name: .target.name, executable})
        | sort_by(.folder, .name)') || fail "the tests do not compile"
    # The examples in the docs count as one more.
    PROGRAMS=$(jq 'length + 1' <<<"$programs")
    [ "$PROGRAMS" -gt 1 ] || fail "cargo has built no test program"
    echo "Running $PROGRAMS test programs"
    export LOGS PROGRAMS
    export -f run_programs run_program
    # shellcheck disable=SC2016 # the inner shell expands it
    jq --compact-output 'group_by(.folder | test("/(benches|lock-lab)$"))[]' <<<"$programs" |
        xargs --delimiter '\n' -n 1 -P 2 bash -c 'run_programs "$1"' run_programs || failed=1
    run_program "examples in the docs" . cargo test "$@" --doc --no-fail-fast || failed=1
    return "$failed"
}

# Runs the test programs in the JSON list $1, one after another.
run_programs() {
    local folder name program failed=0
    while read -r folder && read -r name && read -r program; do
        run_program "${folder##*/} $name" "$folder" "$program" || failed=1
    done < <(jq --raw-output '.[] | .folder, .name, .executable' <<<"$1")
    return "$failed"
}

# Runs a command with the name $1 in the folder $2. Prints only when it ends, so that two of them do not mix.
run_program() {
    local started=$SECONDS output result=ok ended
    output=$(cd "$2" && "${@:3}" 2>&1 </dev/null) || { result=FAILED && output+=$'\n'"FAILED: $1"; }
    printf '%s\n' "$output" >"$(mktemp -p "$LOGS")"
    ended=("$LOGS"/*)
    if [ $result = ok ] && [ -z "${CI:-}" ]; then output=""; else output+=$'\n'; fi
    printf '%s[%2d/%d] %-44s %s %4d s\n' "$output" ${#ended[@]} "$PROGRAMS" "$1" $result $((SECONDS - started))
    [ $result = ok ]
}

# Only the exit codes of the programs decide whether the tests have passed. This reads their output for people.
print_totals() {
    awk -v seconds="$SECONDS" '
        FNR == 1 { count = 0; listing = 0 }
        /^failures:$/ { listing = 1; next }
        listing && /^    / { names[++count] = substr($0, 5); next }
        { listing = 0 }
        /^test result: / { passed += $4; failed += $6; ignored += $8 }
        /^FAILED: / {
            for (at = 1; at <= count; at++) print $0 ": " names[at]
            if (count == 0) { print $0 " ended without a result"; failed++ }
        }
        END { printf "%d passed, %d failed, %d ignored, in %d s\n", passed, failed, ignored, seconds }
    ' "$LOGS"/*
}
