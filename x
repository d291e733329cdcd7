#!/usr/bin/env bash
# All commands of this project, for people and for CI. Each has a file in `scripts`.
set -euo pipefail
# This comes first, because the bash of macOS is too old for the scripts.
if [[ $OSTYPE != linux* ]]; then
    cat >&2 <<'END'
x: ./x needs Linux; on macOS and Windows, use plain `cargo test`, or a Linux container (this line is untested):
docker run --rm -it --init -v "${PWD}:/hasp" -w /hasp -e CARGO_TARGET_DIR=/build rust:1.100-bookworm ./x compare --stores redis --quick --out target/hasp
END
    exit 1
fi
# The command of --driver runs in the caller's directory.
export HASP_CALLER_FOLDER=$PWD
cd "$(dirname "${BASH_SOURCE[0]}")"

# The directory in which cargo builds.
readonly TARGET=${CARGO_TARGET_DIR:-target}

source scripts/api.sh
source scripts/check.sh
source scripts/common.sh
source scripts/comparison.sh
source scripts/dependencies.sh
source scripts/dist.sh
source scripts/install.sh
source scripts/interop.sh
source scripts/kubernetes.sh
source scripts/platforms.sh
source scripts/programs.sh
source scripts/setup.sh
source scripts/simulate.sh
source scripts/stores.sh
source scripts/test.sh

main() {
    local command=${1:-help} argument stores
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
    # With `&&` instead of `;`, bash would not stop at an error inside the first function.
    case $command in
        compare | report | faults | timeline | mutants | soak | sweep | bench | list | template)
            lock_bench "$command" "$@"
            ;;
        setup) stores=$(chosen_stores "$@"); setup_stores "$stores" ;;
        test) run_tests "$@" ;;
        simulate) setup; simulate "${1:-100000}" ;;
        interop) setup_stores "$(stores_in_lab "${STORES[*]}")"; interop "$@" ;;
        compat)
            stores=$(chosen_stores "$@")
            setup_stores "${STORES[*]} $stores" git
            testing/compat/run.sh "$@"
            ;;
        packages) setup_stores redis protoc git jq; testing/compat/packages.sh "$@"; check_features ;;
        dist) dist "$@" ;;
        platforms) platforms "$@" ;;
        check) setup_stores "$(stores_in_lab "${STORES[*]}")" shellcheck jq; check ;;
        api) setup_stores "$(stores_in_lab "${STORES[*]}")"; update_api ;;
        help | -h | --help) print_help "${1:-}" ;;
        *)
            print_help "" >&2
            fail "there is no command \`$command\`"
            ;;
    esac
}

# For the commands of lock-bench this prints a copy from benches/help. A test checks that the copies are up to date.
print_help() {
    local name=$1 file
    if is_among "$name" "" help -h --help; then name=x; fi
    for file in {scripts,benches}/help/"$name.txt"; do
        [ -e "$file" ] || continue
        cat "$file"
        return
    done
    fail "there is no command \`$name\`; ./x help lists all commands"
}

main "$@"
