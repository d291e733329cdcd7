# shellcheck shell=bash
# Which stores a command line uses, and what each of them needs.

# The default stores. A command line may also name kubernetes.
readonly STORES=(memory local redis etcd zookeeper postgres mysql)

# Prints the stores of the options --strategy or --stores among these arguments; STORES if there are none.
chosen_stores() {
    local stores strategies name store used=()
    mapfile -t stores < <(values_of --stores "$@")
    mapfile -t strategies < <(values_of --strategy "$@")
    for name in "${stores[@]}"; do
        is_among "$name" "${STORES[@]}" kubernetes ||
            misuse "there is no store \`$name\`; choose from: ${STORES[*]} kubernetes"
    done
    for name in "${strategies[@]}"; do
        store=$(store_of "$name") || misuse "there is no strategy \`$name\`; ./x list names all of them"
        is_among "$store" "${stores[@]:-$store}" || misuse "$name is on none of the --stores; leave out one of the options"
        used+=("$store")
    done
    printf '%s\n' "${used[@]:-${stores[@]:-${STORES[@]}}}" | sort -u
}

# Prints the values of the option $1 among the other arguments, one on each line. Commas separate values.
values_of() {
    local option=$1
    while shift && [ $# -gt 0 ] && [ "$1" != -- ]; do
        case $1 in
            "$option") printf '%s\n' "${2:-}" ;;
            "$option"=*) printf '%s\n' "${1#*=}" ;;
        esac
    done | tr , '\n'
}

# The store of a strategy or a mutant. A test checks this for each of them.
store_of() {
    case $1 in
        memory | local | mysql | kubernetes) echo "$1" ;;
        etcd | mutant-etcd-*) echo etcd ;;
        zookeeper | mutant-zookeeper-*) echo zookeeper ;;
        postgres-* | mutant-lease-*) echo postgres ;;
        redis-* | redlock* | naive-* | mutant-*) echo redis ;;
        *) return 1 ;;
    esac
}

# The strategies of a store that have a server and promise exclusion. A test checks this list.
sound_strategies_of() {
    case $1 in
        redis) printf '%s\n' redis-token redis-token-watch redis-reentrant redis-fair redlock redlock-fenced ;;
        etcd | zookeeper | mysql | kubernetes) echo "$1" ;;
        postgres) echo postgres-lease ;;
    esac
}

# Prints the stores in the list $1 that have faults, a soak and a place in the comparison.
stores_in_lab() { tr ' ' '\n' <<<"$1" | grep -vx mysql || true; }

# Fails if the arguments after the command $1 name a store that is not in the lab.
refuse_outside_lab() {
    local named
    named=$(values_of --stores "$@" && values_of --strategy "$@")
    if grep -qx mysql <<<"$named"; then
        misuse "\`./x $1\` does not support mysql; ./x test, compat, sweep and bench do"
    fi
}

# What it takes to build the client of a store.
client_needs() { if [ "$1" = etcd ]; then echo protoc; fi; }

# What some tests and faults of a store need besides its server.
tool_needs() {
    case $1 in
        etcd) echo etcdctl ;;
        postgres) echo pgbouncer ;;
    esac
}

# Installs everything for the stores in the list $1, and the needs in the other arguments.
setup_stores() {
    local store needs
    mapfile -t needs < <(for store in $1; do echo "$store" && client_needs "$store" && tool_needs "$store"; done)
    setup setpriv "${needs[@]}" "${@:2}"
}
