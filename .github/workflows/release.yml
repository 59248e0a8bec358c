name: Release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  build:
    strategy:
      matrix:
        # A newer Ubuntu would raise the version of glibc that the archive needs.
        include:
          - { arch: x86_64, runner: ubuntu-24.04, checks: files monitoring archive image testcontainers systemd compose helm }
          - { arch: aarch64, runner: ubuntu-24.04-arm, checks: archive image }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with: { persist-credentials: false }
      - uses: ./.github/actions/setup
      - name: Compare the tag with Cargo.toml and the changelog
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -E "^## ${GITHUB_REF_NAME#v} - [0-9-]{10}$" CHANGELOG.md
      - run: sudo -E env "PATH=$PATH" cargo xtask release --pull --source "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" ${{ matrix.checks }}
      - uses: actions/upload-artifact@v6
        with:
          name: dist-${{ matrix.arch }}
          path: |
            dist/*.tar*
            dist/*.tgz*
          if-no-files-found: error
  publish:
    needs: [ci, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v7
        with: { pattern: dist-* }
      - name: Push the image and the chart, and create the release
        run: |
          version=${GITHUB_REF_NAME#v} image=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for arch in x86_64 aarch64; do
            docker load --input "dist-$arch/duolog-$version-linux-$arch.image.tar"
            docker tag "localhost/duolog:$version" "$image:$version-$arch"
            docker push "$image:$version-$arch"
          done
          docker buildx imagetools create --tag "$image:$version" "$image:$version"-{x86_64,aarch64}
          helm push "dist-x86_64/duolog-$version.tgz" "oci://$image/charts"
          gh release create "$GITHUB_REF_NAME" dist-*/*.tar.gz* dist-x86_64/*.tgz* --repo "$GITHUB_REPOSITORY" --verify-tag --title "Duolog $version" \
            --notes "[Release notes]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md). Image: \`$image:$version\`. Chart: \`oci://$image/charts/duolog\`."
