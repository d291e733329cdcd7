# shellcheck shell=bash
# Kubernetes, which a command uses only if it is named. Debian does not have its server, and its client needs a newer
# Rust and a long build.

readonly KUBERNETES_VERSION=1.34
# The last version that does not record the time of each write, and the oldest that Hasp supports.
readonly OLD_KUBERNETES=1.24 OLDEST_KUBERNETES=1.18

# Whether the tests find an API server. Uses the one that an earlier command has installed, if there is no other.
has_kube_apiserver() {
    local installed
    if is_named HASP_KUBE_APISERVER || has kube-apiserver; then return 0; fi
    installed=$(realpath --canonicalize-missing "$TARGET/kubernetes/bin/kube-apiserver")
    [ -x "$installed" ] && export HASP_KUBE_APISERVER=$installed
}

# Installs the API server into cargo's directory if it is missing, or fails. Its programs need no other package.
setup_kubernetes() {
    ! has_kube_apiserver || return 0
    has micromamba || fail "this machine lacks kube-apiserver; put it and kube-scheduler on PATH, set" \
        "HASP_KUBE_APISERVER, or install micromamba, with which ./x gets both from conda-forge"
    install_kubernetes "$KUBERNETES_VERSION" "$(realpath --canonicalize-missing "$TARGET/kubernetes")"
    has_kube_apiserver || fail "the package kubernetes-server has no kube-apiserver"
}

# Installs the version $1 into the directory $2.
install_kubernetes() {
    step "install Kubernetes $1" micromamba create --yes --no-deps --override-channels --prefix "$2" \
        --channel conda-forge "kubernetes-server=$1"
}

# Cargo's option for all features of the workspace, except those that build the client of Kubernetes.
features_without_kubernetes() {
    cargo metadata --no-deps --format-version 1 | jq --raw-output '[.packages[] | .name as $crate
        | .features | keys[] | "\($crate)/\(.)" | select(contains("kubernetes") | not)] | "--features=\(join(","))"'
}

# Tests lock-kubernetes, and what other crates have in a module `on_kubernetes`. It selects as many crates as possible,
# so that this shares the build of `./x check`.
test_kubernetes() {
    local all=(--workspace --all-features) own programs directory name program waiting=() alone=() version old_versions=
    if has micromamba; then old_versions="$OLD_KUBERNETES${HASP_FULL:+ $OLDEST_KUBERNETES}"; fi
    mapfile -t own < <(cargo metadata --no-deps --format-version 1 | jq --raw-output '.packages[]
        | select(.name != "lock-kubernetes" and any(.targets[]; .kind == ["lib"])) | "--exclude=\(.name)"')
    programs=$(build_programs_of "${all[@]}" --test=connections --test=fleet --test=hasp --test=faults --test=sweep)$'\n'
    programs+=$(build_programs_of "${all[@]}" "${own[@]}" --lib --test=conformance --test=kubernetes)
    cargo build --quiet "${all[@]}" --example lead_an_operator

    while read -r directory && read -r _ && read -r name && read -r program; do
        case ${directory##*/}/$name in
            lock-kubernetes/*) waiting+=("lock-kubernetes $name" "$directory" "$program" "") ;;
            lock-lab/faults | lock-lab/sweep) alone+=("lock-lab $name" "$directory" "$program" on_kubernetes::) ;;
            *) waiting+=("${directory##*/} $name" "$directory" "$program" on_kubernetes::) ;;
        esac
    done <<<"$programs"
    begin_programs $(((${#waiting[@]} + ${#alone[@]}) / 4 + 2 + $(wc -w <<<"$old_versions")))
    run_program "examples in the docs" . cargo test "${all[@]}" "${own[@]}" --doc
    run_program "example lead_an_operator" . "$TARGET/debug/examples/lead_an_operator"
    RUST_TEST_THREADS=$(waiting_threads) run_group 2 "${waiting[@]}"
    run_group 1 "${alone[@]}"
    for version in $old_versions; do test_old_kubernetes "$version" "${all[@]}" "${own[@]}"; done
}

# Tests lock-kubernetes on the version $1. The other arguments are for cargo.
test_old_kubernetes() {
    local directory tests=(--test=kubernetes -- expiry:: other_writers::)
    directory=$(realpath --canonicalize-missing "$TARGET/kubernetes-$1")
    [ -x "$directory/bin/kube-apiserver" ] || install_kubernetes "$1" "$directory"
    # The test of throttling sets its limit through an API of 1.29.
    [ -z "${HASP_FULL:-}" ] || tests=(--test=conformance --test=kubernetes -- --skip=a_throttled_request)
    HASP_KUBE_APISERVER=$directory/bin/kube-apiserver RUST_TEST_THREADS=$(waiting_threads) \
        run_program "lock-kubernetes on $1" . cargo test "${@:2}" "${tests[@]}"
}
