name: Nightly

on:
  schedule:
    - cron: 17 1 * * *
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/script.yml
    with:
      command: .ci/run full

  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: echo "steps=$(.ci/run list nightly | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  # Together, the steps exceed the time limit of one job.
  nightly:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    uses: ./.github/workflows/script.yml
    with:
      command: .ci/run nightly ${{ matrix.step }}
