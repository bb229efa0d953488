# A GitHub workflow to copy into .github/workflows/ of your service. docs/core/simulate-a-service.md explains the steps.
name: Simulate

on:
  push:
  pull_request:
  schedule:
    - cron: "17 3 * * *"

permissions:
  contents: read

jobs:
  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    env:
      # This replaces the flags in .cargo/config.toml, such as those of a linker that the runner lacks.
      RUSTFLAGS: --cfg madsim --cfg tokio_unstable
      SIM_THREADS: 0
    steps:
      - uses: actions/checkout@v7
      - uses: Swatinem/rust-cache@v2
      - name: Build and list the simulations
        timeout-minutes: 25
        run: |
          cargo test --locked --profile sim --test simulation -- --list > simulations.txt
          grep ': test$' simulations.txt
      - name: Choose fresh seeds at night
        if: github.event_name == 'schedule'
        run: |
          echo "SIM_SEEDS=$((GITHUB_RUN_NUMBER * 1000000)).." >> "$GITHUB_ENV"
          echo "SIM_SECONDS=$((1800 / $(grep -c ': test$' simulations.txt)))" >> "$GITHUB_ENV"
      # Naming the shell turns on `pipefail`. The step's own limit leaves time for the upload.
      - shell: bash
        timeout-minutes: 45
        run: cargo test --locked --profile sim --test simulation -- --test-threads 1 2>&1 | tee simulation.log
      - name: Keep the seed and the page of a failure
        if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: simulation
          path: |
            simulation.log
            target/tmp/sim-runs
