name: Gate
description: Runs .ci/run with all that its tests need.

inputs:
  arguments:
    description: The arguments of .ci/run.
    default: ""

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with:
        node-version-file: tests/it/programs/package.json
    - uses: mamba-org/setup-micromamba@v2 # for today's Redis and Valkey
      with:
        init-shell: none
    - uses: actions/checkout@v4 # for the test vectors of quorums and membership changes
      with:
        repository: etcd-io/raft
        ref: cdfbeed3149e6dd1c7881853d8ed5993ffcd6be2
        path: target/etcd-raft
    - uses: actions/cache@v4
      with:
        path: target/released
        key: released-${{ runner.arch }}-${{ hashFiles('tests/released/**') }}
    - shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
        RINGRAFT_CORPORA: ${{ github.workspace }}/target/corpora
      # As root it installs what the tests need, and they can break disks and networks.
      run: |
        mkdir -p target/corpora/etcd-raft
        for kind in quorum confchange; do cp -r "target/etcd-raft/$kind/testdata" "target/corpora/etcd-raft/$kind"; done
        sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run $ARGUMENTS
