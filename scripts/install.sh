# shellcheck shell=bash
# Installs Debian packages.

# Installs these packages, or says why it cannot and fails.
install() {
    local as_root=()
    if ! has apt-get; then
        echo "This system has no apt-get." >&2
        return 1
    fi
    if [ "$(id -u)" -ne 0 ]; then
        # Without a terminal, sudo cannot ask for a password.
        if ! has sudo || ! { sudo -n true 2>/dev/null || [ -t 0 ]; }; then
            echo "The installation needs root, but sudo is missing or would ask for a password." >&2
            return 1
        fi
        as_root=(sudo)
    fi
    echo "Installing with${as_root[*]:+ sudo} apt-get: $* (no service will be left running)"
    # A separate shell runs everything that needs root, so that its traps clean up after all of it.
    "${as_root[@]}" bash -c "$(declare -f apt_install); apt_install \"\$@\"" apt_install "$@"
}

# Tells a person how to install these packages.
how_to_install() {
    if has apt-get; then
        echo "run as root: apt-get install $*"
    else
        echo "install what Debian calls $*"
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
    # Debian's package also creates a database, unless this directory has a file that says otherwise
    # (pg_createcluster(1)).
    clusters=/etc/postgresql-common/createcluster.d
    # shellcheck disable=SC2317,SC2329 # the trap calls it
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
    # A conflict must not remove a server that the user runs.
    quietly apt-get install --yes --no-remove --no-install-recommends -o DPkg::Lock::Timeout=120 "$@" || return 1

    if [ -d /run/systemd/system ] && [ ${#new_services[@]} -gt 0 ]; then
        systemctl disable --quiet "${new_services[@]}"
    fi
}
