# shellcheck shell=bash
# `./x simulate`.

# Simulates lock-core and Redlock's rounds (testing/README.md, "Simulation").
simulate() {
    local seeds=$1 crate
    [[ $seeds =~ ^[1-9][0-9]{0,17}$ ]] || fail "\`$seeds\` is not a number of seeds; try: ./x simulate 100000"
    for crate in lock-core lock-redlock; do
        echo "Simulating $crate"
        HASP_SEEDS=$seeds cargo test --release --quiet -p "$crate" --lib simulation:: -- --nocapture
    done
}
