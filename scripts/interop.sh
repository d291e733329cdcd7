# shellcheck shell=bash
# `./x interop`: downloads the foreign clients, and runs the trials.

# Fails unless this machine has the languages of the foreign clients of the stores in the list $1, apart from
# JavaScript. Debian's packages of them are too old, so nothing is installed.
require_languages() {
    local problems
    problems=$(
        if [[ $1 =~ redis|zookeeper ]]; then
            problem_with_version "a JDK" 25 javac --version
            problem_with_version Maven 3.10 mvn --version
        fi
        if [[ $1 =~ redis|etcd ]]; then problem_with_version Go 1.27 go version; fi
        if [[ $1 =~ redis|etcd|zookeeper ]]; then
            problem_with_version Python "$(<.python-version)" python3 --version
        fi
        if [[ $1 =~ redis|zookeeper ]]; then problem_with_venv; fi
    )
    [ -z "$problems" ] || fail "${problems//$'\n'/; }"
}

problem_with_venv() {
    if has python3 && ! python3 -c 'import venv, ensurepip' &>/dev/null; then
        echo "python3 lacks venv or ensurepip (install its venv package)"
    fi
}

problem_with_node() {
    if has node && ! has npm; then
        echo "npm is not on PATH (install Node.js with npm, version 26 or newer)"
    else
        problem_with_version Node.js 26 node --version
    fi
}

# Prints what is wrong, unless the command that begins at $3 reports version $2 or newer of the program named $1.
problem_with_version() {
    local version='( |v|go)([0-9][0-9.]*)'
    if ! has "$3"; then
        echo "$3 is not on PATH (install $1, version $2 or newer)"
    elif ! [[ $("${@:3}") =~ $version ]]; then
        echo "'${*:3}' prints no version (install $1, version $2 or newer)"
    elif ! at_least "$2" "${BASH_REMATCH[2]}"; then
        echo "$(command -v "$3") is version ${BASH_REMATCH[2]} (install $1, version $2 or newer)"
    fi
}

interop() {
    local problem
    require_languages "${STORES[*]}"
    problem=$(problem_with_node)
    [ -z "$problem" ] || fail "$problem"
    fetch_libraries "${STORES[*]}"
    step "lints and types of Python" check_python
    step "lints and types of JavaScript" check_javascript
    # With an example among the targets, cargo chooses the features of the tests, and reuses their build.
    cargo build --quiet --workspace --all-features --example hold_a_lock --bin lock-interop
    "$TARGET/debug/lock-interop" "$@"
}

# This is not a part of `./x check`, which needs no Python. The trial of the template for PostgreSQL also uses psycopg.
check_python() {
    local python=$HASP_INTEROP/redis-py/bin/python files=(examples/*.py testing/interop/drivers/redis-py/*.py)
    "$python" -m pip --disable-pip-version-check install --quiet ruff==0.17.8 mypy==2.5.0 'psycopg[binary]==3.3.11' &&
        "$python" -m ruff check --no-cache "${files[@]}" &&
        "$python" -m mypy --strict --cache-dir "$HASP_INTEROP/mypy" "${files[@]}"
}

# The tools get a directory of their own, so that --peers does not download them.
check_javascript() (
    local from=$PWD/testing/interop/drivers/node-redlock into=$HASP_INTEROP/node-lints
    mkdir -p "$into" && cd "$into" && cp "$from"/*.{json,mjs} . || return 1
    if ! [ installed -nt "$from/package-lock.json" ]; then
        install_with_npm . --include=dev && touch installed || return 1
    fi
    node_modules/.bin/biome lint --error-on-warnings driver.mjs && node_modules/.bin/tsc
)

# The directories of testing/interop/drivers that pin a client of a store.
libraries_of() {
    case $1 in
        redis) echo redisson redis-py redsync node-redlock ;;
        etcd) echo etcd-go ;;
        zookeeper) echo curator kazoo ;;
    esac
}

# Downloads the foreign clients of the stores in the list $1, except for the client $2. Exports their directory as
# HASP_INTEROP.
fetch_libraries() {
    local store client missing=()
    for store in $1; do
        for client in $(libraries_of "$store"); do
            [ "$client" = "${2:-}" ] || is_fetched "$client" || missing+=("$client")
        done
    done
    if [ ${#missing[@]} -gt 0 ]; then
        echo "Downloading the foreign clients into $TARGET/interop with their package managers (takes minutes):"
        fetch_side_by_side "${missing[@]}" || fail "a foreign client could not be downloaded or built; see above"
    fi
    HASP_INTEROP=$(realpath --canonicalize-missing "$TARGET/interop")
    export HASP_INTEROP
}

# Each client's line is printed in one piece. Unlike background jobs, the children of xargs end with Ctrl-C.
fetch_side_by_side() {
    # shellcheck disable=SC2016 # the inner shell expands them
    printf '%s\n' "$@" | xargs -n 1 -P $# bash -c '
        source scripts/common.sh
        source scripts/interop.sh
        TARGET=$1 status=0
        report=$(step "fetch $2" fetch "$2") || status=1
        echo "$report"
        exit $status' fetch "$TARGET"
}

# Whether a client has been downloaded, and its driver has been built since the last change of its files.
is_fetched() {
    local file
    for file in "testing/interop/drivers/$1"/*; do
        [ "$TARGET/interop/$1/done" -nt "$file" ] || return 1
    done
}

# Downloads a client in the version that its directory pins, and builds its driver.
fetch() {
    local from=$PWD/testing/interop/drivers/$1 into cache
    mkdir -p "$TARGET/interop"
    cache=$(realpath "$TARGET/interop") into=$cache/$1
    rm -rf "$into"
    mkdir "$into"
    if [ -e "$from/pom.xml" ]; then
        # Two Mavens must not write to one repository at once.
        flock "$cache/maven.lock" mvn --batch-mode --quiet --file "$from/pom.xml" -Dmaven.repo.local="$cache/maven" \
            "org.apache.maven.plugins:maven-dependency-plugin:$MAVEN_DEPENDENCY:copy-dependencies" \
            -DincludeScope=runtime -DoutputDirectory="$into/lib" &&
            javac --release 25 -Xlint:all -Werror -cp "$into/lib/*" -d "$into/classes" "$from/Driver.java" || return 1
    elif [ -e "$from/go.mod" ]; then
        GOMODCACHE=$cache/go go build -C "$from" -modcacherw -buildvcs=false -o "$into/driver" . || return 1
    elif [ -e "$from/package.json" ]; then
        # Node looks for packages beside the driver.
        cp "$from"/*.{json,mjs} "$into" && install_with_npm "$into" --omit=dev || return 1
    else
        python3 -m venv "$into" &&
            "$into/bin/python" -m pip --disable-pip-version-check install --quiet --requirement "$from/requirements.txt" ||
            return 1
    fi
    touch "$into/done"
}

# Installs the packages of the lock file in the directory $1. The other arguments are options of npm.
install_with_npm() (
    cd "$1" && npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier "${@:2}"
)

readonly MAVEN_DEPENDENCY=3.11.0
