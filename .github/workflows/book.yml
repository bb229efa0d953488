# Publishes the manual on GitHub Pages. In the repository's settings, the source of Pages must be "GitHub Actions".
name: Book

on:
  push:
    branches: [main]
    paths: [docs/**, .ci/book_links.py, .github/workflows/book.yml]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: book

jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: .ci/run book
      - uses: actions/upload-pages-artifact@v5
        with:
          path: docs/book

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v5
