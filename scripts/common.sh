# shellcheck shell=bash
# What all commands use.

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

# Exits with the code for a wrong command line.
misuse() {
    echo "x: $*" >&2
    exit 64
}

# Whether $1 is one of the other arguments.
is_among() {
    local word
    for word in "${@:2}"; do [ "$word" != "$1" ] || return 0; done
    return 1
}
