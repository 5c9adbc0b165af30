# A tag such as v1.2.3 builds the files of a release, tries them, and attaches them to a draft for a maintainer.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      # The binary runs on systems whose C library is at least as new as this image's.
      image: rust:1.100-bookworm
      # The step `packages` creates a network namespace.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD"
      - name: The tag is the workspace's version
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: apt-get update -q && apt-get install -y -q python3-pip npm wrk redis-tools kcat
      - run: rustup component add llvm-tools
      - run: cargo xtask dist --guided
      - name: Package the same binary again, and try the files
        run: QUORATE_BINARY=$(echo target/guided/*/dist/quorate) .ci/run packages
      - uses: actions/upload-artifact@v4
        with:
          name: release
          if-no-files-found: error
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
            target/dist/*.whl
            target/dist/*.tgz
            target/dist/SHA256SUMS

  kubernetes:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: azure/setup-helm@v4
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: target/dist
      - name: Build the image, with the released binary in place of its first stage
        run: |
          version=${GITHUB_REF_NAME#v}
          dpkg-deb --extract target/dist/*.deb target/package
          install -D target/package/usr/bin/quorate target/stage/source/target/release/quorate
          docker build --file packaging/Dockerfile --build-context build=target/stage --tag "quorate:$version" .
          docker run --rm "quorate:$version" version
          docker save --output "target/dist/quorate-image-$version.tar" "quorate:$version"
      - name: Package the chart
        run: |
          helm package packaging/helm --destination target/chart
          mv "target/chart/quorate-${GITHUB_REF_NAME#v}.tgz" "target/dist/quorate-chart-${GITHUB_REF_NAME#v}.tgz"
          cp packaging/issue-certificates target/dist
      - run: gzip quorate-image-*.tar && sha256sum quorate-image-* quorate-chart-* issue-certificates >>SHA256SUMS
        working-directory: target/dist
      - uses: actions/upload-artifact@v4
        with:
          name: release
          overwrite: true
          path: target/dist

  draft:
    needs: kubernetes
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "CHANGELOG.md lists the changes." ./*
