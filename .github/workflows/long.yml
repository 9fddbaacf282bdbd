name: Long run

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The first seed, to repeat a run. Without one, a fresh seed is drawn.

permissions:
  contents: read

jobs:
  plan:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.plan.outputs.parts }}
      seed: ${{ inputs.seed || steps.plan.outputs.seed }}
    steps:
      - uses: actions/checkout@v4
      - id: plan
        shell: bash
        run: |
          parts=$(.ci/run long status | jq -Rnc '[inputs | split(" ")[0]]')
          printf 'parts=%s\nseed=%s\n' "$parts" "$(shuf -n 1 -i 1-899999999)" >>"$GITHUB_OUTPUT"

  part:
    needs: plan
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.plan.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60 # each job builds anew before its part
    env:
      RINGRAFT_SEED: ${{ needs.plan.outputs.seed }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests build the servers of earlier releases from their commits
      - uses: ./.github/gate
        with:
          arguments: long ${{ matrix.part }}
