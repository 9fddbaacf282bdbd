# shellcheck shell=bash
# Installs what the stages need beyond Rust. `.ci/run` reads this file.

# Names something that tests can use. A test that skips for lack of it then fails: see tests/kit/src/needs.rs.
provide() { [[ "${RINGRAFT_PROVIDED:-} " == *" $1 "* ]] || export RINGRAFT_PROVIDED="${RINGRAFT_PROVIDED:-} $1"; }

# Installs programs, each given as PROGRAM:DEBIAN_PACKAGE.
provide_programs() {
    local program missing=()
    for program; do
        command -v "${program%%:*}" >/dev/null || missing+=("${program##*:}")
    done
    ((${#missing[@]} == 0)) || install_packages "${missing[@]}"
    for program; do
        if command -v "${program%%:*}" >/dev/null; then provide "${program%%:*}"; fi
    done
}

install_packages() {
    if ((EUID != 0)) || ! command -v apt-get >/dev/null; then
        echo "not installed: $*; the tests that need them are skipped" >&2
        return
    fi
    echo "installing $*"
    export DEBIAN_FRONTEND=noninteractive
    apt-get -qq update
    # No service of the package may start: the tests start their own servers.
    RUNLEVEL=1 apt-get -qq install -y --no-install-recommends "$@" >/dev/null
}

# What breaks disks and networks under real nodes.
provide_fault_tools() { provide_programs strace:strace ip:iproute2 mkfs.ext4:e2fsprogs losetup:mount; }

# Python packages in an environment of their own. A copy of the lists marks a complete installation.
provide_python_packages() {
    local lists=tests/it/programs venv=$target/python
    local pip=("$venv/bin/pip" -q --disable-pip-version-check install --no-compile)
    if ! cat $lists/requirements*.txt | cmp -s - "$venv/installed"; then
        python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
        echo "installing Python packages into $venv"
        rm -f "$venv/installed"
        python3 -m venv "$venv" && "${pip[@]}" -r $lists/requirements.txt &&
            "${pip[@]}" --no-deps -r $lists/requirements-bare.txt && cat $lists/requirements*.txt >"$venv/installed" ||
            { echo "they are not available; their tests are skipped" >&2 && return; }
    fi
    export RINGRAFT_PYTHON=$venv/bin/python
    provide python-packages
}

# The same for Node.js.
provide_node_packages() {
    local list=tests/it/programs/package.json modules=$target/node
    if ! cmp -s $list "$modules/installed"; then
        echo "installing Node.js packages into $modules"
        rm -f "$modules/installed"
        install -D -m 644 $list "$modules/package.json"
        npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$modules" && cp $list "$modules/installed" ||
            { echo "they are not available; their tests are skipped" >&2 && return; }
    fi
    export RINGRAFT_NODE_PACKAGES=$modules
    provide node-packages
}

# Debian's clients for PHP and Perl.
has_php_packages() { php -r 'require "Predis/Autoloader.php"; new Redis();' &>/dev/null; }
has_perl_packages() { perl -MRedis -e 1 &>/dev/null; }
provide_php_and_perl_packages() {
    { has_php_packages && has_perl_packages; } || install_packages php-cli php-redis php-predis libredis-perl
    if has_php_packages; then export RINGRAFT_PHP=php && provide php-packages; fi
    if has_perl_packages; then export RINGRAFT_PERL=perl && provide perl-packages; fi
}

# The program with redis-rs and fred.
provide_rust_clients() {
    local package=(--quiet --locked --manifest-path tests/it/programs/failovers/rust/Cargo.toml)
    cargo fetch "${package[@]}" || { echo "redis-rs and fred are not available; their tests are skipped" >&2 && return; }
    cargo build "${package[@]}" --target-dir "$target/rust-clients"
    export RINGRAFT_RUST_CLIENTS=$target/rust-clients/debug/rust-clients
    provide rust-clients
}

# Today's Redis and Valkey from conda-forge, under names that leave `redis-server` to Debian's 7.0.
provide_current_servers() {
    local server name package servers=$target/servers
    PATH=$PATH:$servers/bin
    for server in redis-server-8:redis-server=8.8.0 valkey-server-9:valkey-server=9.1.0; do
        name=${server%%:*} package=${server##*:}
        if ! command -v "$name" >/dev/null; then
            echo "installing $package into $servers"
            micromamba create -qy --root-prefix "$servers/cache" -p "$servers/$name" --override-channels -c conda-forge "$package" >/dev/null ||
                { echo "it is not available; its tests are skipped" >&2 && continue; }
            mkdir -p "$servers/bin"
            ln -sf "$servers/$name/bin/${package%=*}" "$servers/bin/$name"
        fi
        provide "$name"
    done
}

# The servers that the replies of commands are compared with, and the public test vectors.
provide_references() {
    provide_programs redis-server:redis-server
    provide_current_servers
    if [[ $(redis-server --version 2>&1) == *v=7.0.15\ * ]]; then provide redis-7.0; fi
    if [[ -d ${RINGRAFT_CORPORA:-../shared/corpora} ]]; then provide corpora; fi
}

# The servers of earlier releases, from their folder or else from the history.
provide_releases() {
    if [[ -d ${RINGRAFT_RELEASED:-../shared/released} && $(uname -m) == x86_64 ]]; then
        provide released
    else
        tests/released/build-servers "$target/released"
    fi
}

# All that the heavy tests use.
provide_for_heavy_tests() {
    provide_fault_tools
    provide_programs redis-cli:redis-tools redis-benchmark:redis-tools etcd:etcd-server node:nodejs npm:npm \
        haproxy:haproxy ruby:ruby sidekiq:ruby-sidekiq setpriv:util-linux openssl:openssl zstd:zstd script:bsdutils
    provide_python_packages
    provide_node_packages
    if [[ -v RINGRAFT_LONG ]]; then
        provide_php_and_perl_packages
        provide_rust_clients
    fi
    provide_references
    provide_releases
    echo "provided:${RINGRAFT_PROVIDED:-}"
}

provide_python_linters() {
    local venv=$target/linters
    python3 -c 'import ensurepip' 2>/dev/null || install_packages python3-venv
    [[ -x $venv/bin/pip ]] || python3 -m venv "$venv"
    "$venv/bin/pip" -q --disable-pip-version-check install --no-compile ruff==0.17.8 mypy==2.5.0
    PATH=$venv/bin:$PATH
}
