# shellcheck shell=bash
# The checks of `./x check` on what the crates depend on.

# Each crate, and the crates of this workspace that it may depend on (DESIGN.md, "The crates"). `*` means all
# crates, and `-` none. This does not apply to dev-dependencies.
readonly DIRECTIONS='
lock-clock     -
lock-core      -
lock-local     lock-core
lock-memory    lock-core
lock-naive     lock-core
lock-redis     lock-core
lock-redlock   lock-core lock-redis
lock-etcd      lock-core
lock-postgres  lock-core
lock-mysql     lock-core
lock-kubernetes lock-core
lock-zookeeper lock-core
lock-testkit   lock-core
lock-stores    lock-core lock-local lock-memory lock-naive lock-redis lock-redlock lock-etcd lock-zookeeper lock-postgres lock-mysql lock-kubernetes lock-testkit
lock-lab       lock-core lock-memory lock-redis lock-redlock lock-stores lock-testkit lock-clock
lock-workloads lock-core lock-memory lock-stores lock-testkit lock-lab
lock-any       lock-core lock-local lock-memory lock-redis lock-redlock lock-etcd lock-kubernetes lock-mysql lock-postgres lock-zookeeper
lock-cli       lock-core lock-any lock-local lock-redis lock-etcd lock-kubernetes lock-mysql lock-postgres lock-zookeeper
lock-bench     *
lock-criterion *
lock-examples  *
lock-compat    *
lock-interop   *
lock-docs      *
'

dependency_directions() {
    local tree crate dependency depth line allowed broken=0
    tree=$(cargo tree --workspace --all-features --edges normal,build --depth 1 --prefix depth) || return 1
    while read -r line; do
        depth=${line:0:1} line=${line:1}
        # Crates of this workspace are printed with their path; a `*` marks one that was printed before.
        [[ $line == *"($PWD"* ]] || continue
        if [ "$depth" = 0 ]; then
            crate=${line%% *}
            if ! allowed=$(awk -v crate="$crate" '$1 == crate { $1 = ""; print; found = 1 } END { exit !found }' <<<"$DIRECTIONS"); then
                echo "$crate is not in the table DIRECTIONS of scripts/dependencies.sh; add it, with the crates that it may depend on"
                broken=1
            fi
        else
            dependency=${line%% *}
            if [[ "$allowed " != *" $dependency "* && $allowed != " *" ]]; then
                echo "$crate depends on $dependency, which DESIGN.md does not allow"
                broken=1
            fi
        fi
    done <<<"$tree"
    return "$broken"
}

# The most crates that a user of lock-redis builds. Each one makes the first build of every user longer.
readonly MOST_CRATES=76

# Counts them for one platform, so that the number is the same on every machine.
crates_of_users() {
    local list="cargo tree -p lock-redis --target x86_64-unknown-linux-gnu -e normal,build --prefix none --no-dedupe"
    local crates count
    crates=$($list) || return 1
    count=$(sort -u <<<"$crates" | wc -l)
    [ "$count" -gt "$MOST_CRATES" ] || return 0
    echo "A user of lock-redis builds $count crates, and MOST_CRATES in scripts/dependencies.sh allows $MOST_CRATES."
    echo "To see which are new, run this with and without your change: $list | sort -u"
    echo "To see what needs one of them: cargo tree -p lock-redis -e normal,build --invert CRATE"
    echo "If users gain from the new ones, raise MOST_CRATES, and say in the commit what they gain."
    return 1
}

# The feature of a store brings no client of another store, and `tls-no-provider` no provider for rustls.
features_bring_nothing_else() {
    local list=(cargo tree -p lock-any --edges "normal,build" --prefix none --features) crates
    crates=$("${list[@]}" redis,tls) || return 1
    if grep -E '^(etcd-client|kube|lock-local|sqlx|tokio-postgres|zookeeper-client) ' <<<"$crates"; then return 1; fi
    crates=$("${list[@]}" mysql,tls) || return 1
    if grep '^sqlx-postgres ' <<<"$crates"; then return 1; fi
    crates=$("${list[@]}" postgres,tls) || return 1
    if grep '^sqlx-mysql ' <<<"$crates"; then return 1; fi
    crates=$("${list[@]}" etcd,local,mysql,postgres,redis,zookeeper,tls-no-provider) || return 1
    ! grep -E '^(aws-lc-rs|ring) ' <<<"$crates"
}

# `cargo audit` reads the lock file, which can have crates that are never built: `lock-mysql?/tls` would add all of its.
only_mysql_brings_rsa() (
    local project=$PWD folder
    folder=$(mktemp --directory) || exit 1
    trap 'rm -rf "$folder"' EXIT
    cd "$folder" || exit 1
    cp "$project/Cargo.lock" . || exit 1
    cat >Cargo.toml <<MANIFEST
package = { name = "user", edition = "2024" }
lib.path = "lib.rs"
dependencies.lock-any = { path = "$project/lock-any", features = ["etcd", "postgres", "redis", "tls"] }
MANIFEST
    cargo update --quiet --workspace --offline && ! grep --line-regexp 'name = "rsa"' Cargo.lock
)

# Fails if the code of a crate never names one of its dependencies, or if no crate has a dependency of the workspace. A
# dependency that only enables a feature is named with `use NAME as _;`.
unused_dependencies() {
    local dependencies directory name code unused=0
    # A crate depends on itself to enable its features in its tests.
    dependencies=$(cargo metadata --no-deps --format-version 1 | jq --raw-output '.workspace_root as $root
        | .packages[] | .name as $crate
        | (.manifest_path | ltrimstr($root + "/") | rtrimstr("/Cargo.toml")) as $directory
        | .dependencies[] | select(.name != $crate) | "\($directory) \(.rename // .name)"') || return 1
    while read -r directory name; do
        # The code of the guide is in its pages.
        if [ "$directory" = docs ]; then code=(--include='*.rs' --include='*.md'); else code=(--include='*.rs'); fi
        grep --recursive --quiet --extended-regexp "${code[@]}" "\b${name//-/_}(::|!| as _)" "$directory" && continue
        echo "$directory/Cargo.toml: nothing uses $name; remove it"
        unused=1
    done <<<"$dependencies"
    while read -r name; do
        grep --quiet " $name\$" <<<"$dependencies" && continue
        echo "Cargo.toml: no crate depends on $name; remove it"
        unused=1
    done < <(sed -n '/^\[workspace.dependencies\]/,/^\[/s/^\([a-z0-9_-]*\) = .*/\1/p' Cargo.toml)
    return "$unused"
}
