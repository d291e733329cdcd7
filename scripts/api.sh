# shellcheck shell=bash
# `./x api`: the docs, and the listings of the public API.

# Builds the docs, which checks them. `--output-format=html` is the default, but for published crates docs/rustdoc
# replaces this flag to write JSON. The flag also makes cargo distinguish these docs from those of `cargo doc`.
build_docs() {
    local -x RUSTDOC=$PWD/docs/rustdoc RUSTDOCFLAGS="-D warnings --output-format=html"
    # `cargo doc --workspace --open` opens the first crate by name, which must be a library. So the tools at the top of
    # that list have `doc = false`, and are built only if their targets are selected. With an example among the targets,
    # cargo chooses the features of the lints, and reuses their build.
    cargo doc --quiet --workspace --no-deps --all-features --lib \
        --bin hasp --bin lock-bench --bin lock-interop --bin clock-probe --example hold_a_lock
}

# Updates the copies of the help texts of lock-bench's commands.
update_help() {
    local help command
    for help in benches/help/*.txt; do
        command=$(basename "$help" .txt)
        "$TARGET/debug/lock-bench" help "$command" >"$help"
    done
    "$TARGET/debug/lock-bench" __schema >docs/compare.schema.json
}

update_api() {
    step "docs" build_docs
    step "build programs and examples" build_programs
    update_help
    step "list the public API" list_api
    rm -rf docs/api
    cp -r "$TARGET/api" docs/api
    echo "docs/api and benches/help are up to date. To see what changed: git diff docs/api benches/help"
}

compare_api() {
    diff --recursive --new-file --unified=0 docs/api "$TARGET/api" && return
    echo
    echo "The public API differs from docs/api (- is listed, + is new)."
    echo "If you changed it on purpose, run ./x api, and commit the listings with your change."
    return 1
}

# Writes a listing for each published library, for `hasp`, for this script, and for the metrics.
list_api() {
    rm -rf "$TARGET/api"
    "$TARGET/debug/compat-interface" "$TARGET" "$TARGET/api"
}
