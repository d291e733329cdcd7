# shellcheck shell=bash
# `./x platforms`: type checks for the systems on which no test runs.

readonly PLATFORMS=(aarch64-apple-darwin x86_64-pc-windows-msvc)

platforms() {
    local platform crate crates=(-p lock-examples)
    [ $# = 0 ] || misuse "./x platforms takes no arguments"
    setup protoc
    for platform in "${PLATFORMS[@]}"; do
        [ -d "$(rustc --print target-libdir --target "$platform")" ] ||
            fail "the compiler lacks the target $platform; run: rustup target add ${PLATFORMS[*]}"
    done
    # A dependency of kube has assembly code, whose build cannot be left out.
    for crate in $(published_libraries | grep -vx -e lock-any -e lock-kubernetes); do crates+=(-p "$crate"); done
    for platform in "${PLATFORMS[@]}"; do
        echo "$platform"
        step "  libraries and examples" type_check "$platform" "${crates[@]}" --all-features --lib --examples
        step "  lock-any" type_check "$platform" -p lock-any --features etcd,local,mysql,postgres,redis,zookeeper,tls
        step "  plain cargo test" type_check "$platform" --tests --examples
    done
}

# Runs `cargo check` for the platform $1, and fails on a warning.
#
# The C code of ring and SQLite would need that platform's compiler and headers, and no type depends on it. So both are
# declared as already built. For ring, cargo needs the value of `links` in its manifest.
type_check() {
    local ring said
    ring=$(cargo pkgid ring) || return 1
    ring=${ring##*@}
    said=$(LIBSQLITE3_SYS_USE_PKG_CONFIG=1 SQLITE3_LIB_DIR=none cargo check --quiet --locked --keep-going \
        --color never --config "target.$1.ring_core_${ring//./_}_.rustc-link-lib=[]" \
        --target-dir "$TARGET/platforms" --target "$@" 2>&1) && ! grep --quiet '^warning' <<<"$said" && return
    echo "$said"
    return 1
}
