# For a tag vVERSION: runs the checks, pushes the image, and drafts a release with the binaries. Publishes no crate.
name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

jobs:
  checks:
    strategy:
      matrix:
        command: [.ci/run full, .ci/run release, .ci/packages]
    uses: ./.github/workflows/script.yml
    with:
      command: ${{ matrix.command }}

  binaries:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run release_build
      - name: Check that the tag names the version
        run: test "v$(target/release/process-hub --version | cut -d' ' -f2)" = "$GITHUB_REF_NAME"
      - run: .ci/licenses licenses
      - run: >-
          tar -czf "process-hub-$GITHUB_REF_NAME-$(rustc --print host-tuple).tar.gz"
          README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs deploy
          LICENSE-APACHE LICENSE-MIT licenses -C target/release process-hub
      - uses: actions/upload-artifact@v7
        with:
          name: binary-${{ matrix.runner }}
          path: process-hub-*.tar.gz

  image:
    needs: [checks, binaries]
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - env:
          TOKEN: ${{ github.token }}
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          docker build --file deploy/Dockerfile --tag "$image" .
          docker run --rm "$image" demo
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          docker push "$image"

  release:
    needs: image
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: binary-*
          merge-multiple: true
      - env:
          GH_TOKEN: ${{ github.token }}
        run: |
          sha256sum process-hub-* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes ./*
