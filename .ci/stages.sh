# shellcheck shell=bash
# The stages, and the parts of a long run. `.ci/run` reads this file, and docs/internals/testing.md describes it.

short_run=(format python lints library docs tests heavy rounds simulations mutants costs power soak demo)

# A part is a stage, with its argument after a colon. Split a part that takes more than 25 minutes on two cores.
long_run=(
    format python lints library docs backends benches costs
    tests:{differential,others}
    heavy:{{1..8}/8,small_node_with_{sets,others}}
    simulations:{core,strings,types,spanning,moving,placed,bundled}
    mutants:{1..4}/4
    rounds power soak demo deploy fuzzing
)

# Prints the first argument in a short run, and the second in a long one.
size() { if [[ -v RINGRAFT_LONG ]]; then echo "$2"; else echo "$1"; fi; }

# One optimised build serves the heavy tests and all stages after them. Its mutants act only when their runner injects them.
optimised=$target/ci
optimised_build=(--locked --profile ci -p ringraft-tests --features heavy)
build_optimised() { cargo build --quiet "${optimised_build[@]}"; }

# Begins that build at the lowest priority, to use the cores that earlier stages leave idle. The stage that needs it waits, and shows its errors.
build_optimised_ahead() {
    set -m # a process group of its own, so that the compilers end with the run
    nice -n 19 cargo build --quiet "${optimised_build[@]}" --bins --test it </dev/null &>/dev/null &
    set +m
}

end_background_jobs() {
    local job
    for job in $(jobs -pr); do kill -- "-$job" 2>/dev/null || true; done
}

# Chooses the server for stages with real nodes: in a long run the one that users build.
build_server() {
    export RINGRAFT_BIN=$optimised/ringraft-tested
    if [[ -v RINGRAFT_LONG ]]; then
        cargo build --locked --quiet --release
        RINGRAFT_BIN=$target/release/ringraft
    else
        build_optimised
    fi
}

stage_format() { cargo fmt --all --check; }

# Lints the Python files that release 0.3.0 did not have, and checks the types of those that are no tests.
stage_python() {
    local file released new=()
    released=$(git ls-tree -r --name-only 4517b1a1) || { echo "this needs the history: git fetch --unshallow" >&2 && return 1; }
    while read -r file; do
        [[ ! -f $file ]] || grep -qxF "$file" <<<"$released" || new+=("$file")
    done < <(git ls-files --cached --others --exclude-standard '*.py')
    echo "new files: ${new[*]:-none}"
    ((${#new[@]} > 0)) || return 0
    provide_python_linters
    ruff check --no-cache "${new[@]}"
    for file in "${new[@]}"; do
        [[ $file == tests/it/* || /$file == */test_* ]] || mypy --strict --follow-imports=silent --cache-dir "$target/linters/cache" "$file"
    done
}

stage_lints() { cargo clippy --locked --quiet --workspace --all-targets --features heavy,compare,backends -- -D warnings; }

# The packages as a program gets them that embeds the engine. Each set of features is a build, so a short run has only the leanest.
stage_library() {
    local features package embedder=(-p ringraft --no-default-features)
    cargo clippy --locked --quiet -p ringraft-embed -- -D warnings
    if cargo tree --locked "${embedder[@]}" -e normal --prefix none | grep -E '^(clap|mimalloc) '; then
        echo "a program that embeds the engine would build the command line, too" >&2
        return 1
    fi
    if [[ -v RINGRAFT_LONG ]]; then
        cargo clippy --locked --quiet "${embedder[@]}" -- -D warnings
        for features in "" ring aws-lc-rs; do
            cargo clippy --locked --quiet -p ringraft-embed --features "$features" -- -D warnings
            cargo clippy --locked --quiet -p ringraft-client --features "$features" -- -D warnings
            cargo test --locked --quiet -p ringraft-embed --features "$features" --test lean
        done
        # With --workspace, the tests of one package get the features of the others.
        for package in ringraft-{machine,client,node,redis,server,embed,tool,load,cli}; do
            cargo check --locked --quiet -p "$package" --all-targets
        done
    fi
    local said # warnings about a missing homepage, unless it fails
    said=$(cargo package --quiet --locked --allow-dirty --no-verify \
        -pringraft{,-cli,-client,-embed,-load,-machine,-net,-node,-raft,-raftlog,-redis,-runtime,-server,-snapshot,-tool} 2>&1) ||
        { echo "$said" >&2 && return 1; }
}

stage_docs() { RUSTDOCFLAGS=-Dwarnings cargo doc --locked --quiet --workspace --no-deps; }

# The README's test command. In their large forms, the comparisons with Redis are a part of their own.
stage_tests() {
    local chosen=()
    case ${1:-} in
    differential) chosen=(--lib differential::) ;;
    others) chosen=(-- --skip differential::) ;;
    esac
    provide_references
    cargo test --locked --workspace --no-fail-fast "${chosen[@]}" 2>&1 | tee -a "$test_log"
}

# The suites of GlueSQL and kvdb on the map.
stage_backends() { cargo test --locked --quiet -p ringraft-backends --features backends 2>&1 | tee -a "$test_log"; }

heavy_tests() { cargo test "${optimised_build[@]}" --test it -- "$@"; }

list_heavy_tests() { heavy_tests --list "$@" | sed -n 's/: test$//p'; }

# Runs the heavy tests that these arguments of the test runner choose.
run_heavy_tests() {
    local names
    names=$(list_heavy_tests "$@")
    [[ -n $names ]] || { echo "no test in tests/it matches: $*; \`cargo test --workspace\` has the others" >&2 && return 1; }
    provide_for_heavy_tests
    build_server
    heavy_tests "$@" 2>&1 | tee -a "$test_log"
}

# All heavy tests. With K/N: every Nth, from the Kth on. The longest are parts of their own, by their names.
stage_heavy() {
    local share=${1:-1/1} names
    provide_for_heavy_tests >/dev/null # while the optimised build may still run
    [[ $share == */* ]] || { run_heavy_tests "$share"; return; }
    names=$(list_heavy_tests --skip no_command_ends | sed -n "${share/\//\~}p")
    # shellcheck disable=SC2086 # one word for each name
    run_heavy_tests --exact $names
}

# Real nodes that bundle every request, and apply every bundle in a round.
stage_rounds() {
    export RINGRAFT_ROUNDS=always
    run_heavy_tests clients:: programs:: every_command:: kill:: watches:: ways_back:: --skip cluster_clients::
    [[ ! -v RINGRAFT_LONG ]] || stage_soak --shards 3
}

# The tests of the program `compare`, and each criterion bench once, unmeasured.
stage_benches() {
    provide_references
    provide_programs redis-benchmark:redis-tools etcd:etcd-server
    cargo test --locked --quiet -p ringraft-benches --features compare --bin compare
    cargo bench --locked --quiet -- --test >/dev/null
}

simulate_nodes() {
    local marks=()
    # Only many seeds reach all marks, and fresh ones may miss a rare mark by chance.
    [[ ! -v RINGRAFT_LONG || $seed != 0 ]] || marks=(--marks)
    "$optimised/sim" node --from "$seed" "${marks[@]}" "$@"
}

stage_simulations() {
    local kind
    build_optimised
    for kind in ${1:-core strings types spanning moving placed bundled}; do
        case $kind in
        core)
            "$optimised/sim" core --from "$seed" --seeds "$(size 2000 10000)"
            "$optimised/sim" core --exhaustive --seconds "$(size 10 60)"
            ;;
        strings) simulate_nodes --seeds "$(size 60 800)" ;;
        types) simulate_nodes --types --seeds "$(size 12 150)" ;;
        spanning) simulate_nodes --spanning --seeds "$(size 40 2000)" ;;
        moving) simulate_nodes --moving --seeds "$(size 30 1000)" ;;
        placed) simulate_nodes --placed --seeds "$(size 16 1000)" ;;
        bundled) simulate_nodes --bundled --seeds "$(size 42 2000)" ;;
        esac
    done
}

# A sample of the mutants. With K/N: that share of all.
stage_mutants() {
    local name
    build_optimised
    if (($# > 0)); then
        "$optimised/mutants" --part "$1"
        return
    fi
    "$optimised/mutants" --seeds 1000 CommitsByOne
    for name in log.acked_before_sync write.hard_state_forgotten types.old_score_stays waiting.last_is_first order. machine. map.; do
        "$optimised/mutants" --nodes "$name"
    done
}

# The stage `tests` runs the fuzz targets over their kept corpora, so a short run leaves this one out.
stage_fuzzing() {
    provide_programs c++:g++
    cargo build --locked --quiet --workspace --bin ringraft-fuzz
    # With a seed, so that a change does not fail for what another one brought.
    "$target/debug/ringraft-fuzz" run --quick --seconds "$(size 3 10)" --seed $((seed + 1))
}

count_costs() {
    provide_programs valgrind:valgrind
    build_optimised
    "$optimised/costs" "$@"
}

stage_costs() { count_costs --check .ci/ceilings; }

stage_ceilings() { count_costs --write .ci/ceilings; }

stage_power() {
    provide_fault_tools
    build_optimised
    build_server
    "$optimised/power" --cuts "$(size 20 200)"
}

stage_soak() {
    provide_fault_tools
    build_optimised
    build_server
    "$optimised/soak" --minutes "$(size 1 10)" "$@"
}

stage_demo() {
    build_server
    "$RINGRAFT_BIN" demo --seconds 6
    "$RINGRAFT_BIN" demo --grow --seconds 10
}

# The package, the image, the chart and the alert rules. A short run leaves this stage out.
stage_deploy() {
    local tools=$target/deploy
    provide_programs lintian:lintian systemd-analyze:systemd man:man-db buildah:buildah crun:crun promtool:prometheus ip:iproute2 \
        openssl:openssl objdump:binutils systemd-nspawn:systemd-container redis-cli:redis-tools
    [[ -x $tools/bin/kube-apiserver ]] || micromamba create -qy --root-prefix "$target/servers/cache" -p "$tools" --override-channels \
        -c conda-forge kubernetes-helm=4 kubernetes-server=1.34 etcd docker-compose actionlint >/dev/null
    python3 -m venv "$tools/python"
    "$tools/python/bin/pip" -q --disable-pip-version-check install -r engine/deploy/check/requirements.txt
    cargo build --locked --quiet --profile dist
    PATH=$tools/bin:$PATH "$tools/python/bin/python" engine/deploy/check/run.py "$target/dist/ringraft"
}

# The program on emulated aarch64 machines with large pages. It runs only when it is named.
stage_arm() {
    provide_programs qemu-system-aarch64:qemu-system-arm aarch64-linux-gnu-gcc:gcc-aarch64-linux-gnu make:make flex:flex bison:bison bc:bc \
        mkfs.ext4:e2fsprogs xz:xz-utils
    install_packages libc6-dev-arm64-cross linux-source
    engine/deploy/check/arm "$target/arm"
}
