# Runs one script of .ci for the other workflows. The scripts install their own tools, because CI=true.
name: Script

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    name: ${{ inputs.command }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # The tests make network namespaces, and need an init that reaps orphans.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The checks of an upgrade need the previous release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -q
          apt-get install -y -q --no-install-recommends python3-venv
      - run: ${{ inputs.command }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: failure-${{ job.check_run_id }}
          path: |
            fuzz/artifacts
            target/ci/*.log
            target/ci/deploy/logs
            target/ci/mutants.out
            target/ci/durable/mutants.out
            target/tmp
