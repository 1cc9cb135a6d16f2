# For a release/VERSION branch: builds packages and an image for both architectures, tests
# installation and upgrade on kind, publishes the packages, and deploys to EKS after manual approval.
name: release

on:
  push:
    branches: [release/*]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

env:
  # Image names must be lowercase, so scripts use ${IMAGE,,}.
  IMAGE: ghcr.io/${{ github.repository }}

jobs:
  build:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, arch: amd64}
          - {runner: ubuntu-24.04-arm, arch: arm64}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    outputs:
      tag: ${{ steps.image.outputs.tag }}
    permissions:
      contents: read
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # Build on the oldest supported distribution, so that the binaries need no newer libraries.
      - name: Build and scan
        run: |
          docker run --rm --volume "$PWD:/platbook" --workdir /platbook --env PLATBOOK_CACHE=/platbook/.cache \
              --env CARGO_TARGET_DIR=/platbook/.cache/target rust:1.100-bookworm sh -ec '
                  git config --global --add safe.directory /platbook
                  make package DIST=/platbook/dist
                  ops/setup/cargo-deny.sh 0.22.3
                  PATH="/platbook/.cache/bin:$PATH" cargo deny --locked check'
          sudo chown --recursive "$USER" .cache dist
      - name: Image
        id: image
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          ARCH: ${{ matrix.arch }}
        run: |
          echo "$GITHUB_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          built=$(BUILDER=docker ops/image/image.sh .cache/target/dist "${IMAGE,,}")
          docker tag "$built" "${IMAGE,,}:$GITHUB_SHA-$ARCH"
          docker push "${IMAGE,,}:$GITHUB_SHA-$ARCH"
          digest=$(docker inspect --format '{{index .RepoDigests 0}}' "${IMAGE,,}:$GITHUB_SHA-$ARCH")
          {
              echo "tag=${built##*:}"
              echo "name=${IMAGE,,}"
              echo "digest=${digest#*@}"
          } >>"$GITHUB_OUTPUT"
      - name: Sign the image
        uses: actions/attest-build-provenance@4d101475d8b20a2381f78447822ac1eab6504dd8 # v4.2.2
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
      - name: Sign the packages
        uses: actions/attest-build-provenance@4d101475d8b20a2381f78447822ac1eab6504dd8 # v4.2.2
        with:
          subject-path: dist/*
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: packages-${{ matrix.arch }}
          path: dist/*
          if-no-files-found: error
          overwrite: true

  image:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      packages: write
    steps:
      - name: Create the multi-architecture manifest
        env:
          TAG: ${{ needs.build.outputs.tag }}
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
        run: |
          echo "$GITHUB_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          docker buildx imagetools create --tag "${IMAGE,,}:$GITHUB_SHA" --tag "${IMAGE,,}:$TAG" \
              "${IMAGE,,}:$GITHUB_SHA-amd64" "${IMAGE,,}:$GITHUB_SHA-arm64"

  kind:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
      packages: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install, upgrade under load, kill a pod
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
        run: |
          echo "$GITHUB_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          docker pull --quiet "${IMAGE,,}:$GITHUB_SHA"
          chaos-tests/kubernetes/kind/try.sh "${IMAGE,,}" "$GITHUB_SHA"

  # Only this job can write to the repository, and it runs none of the repository's code.
  publish:
    needs: [build, kind]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          pattern: packages-*
          merge-multiple: true
          path: dist
      - name: Publish the signed packages
        env:
          TAG: ${{ needs.build.outputs.tag }}
          GH_TOKEN: ${{ secrets.GITHUB_TOKEN }}
          GH_REPO: ${{ github.repository }}
        run: |
          if gh release view "v$TAG" >/dev/null 2>&1; then
              gh release upload "v$TAG" dist/* --clobber
          else
              gh release create "v$TAG" dist/* --target "$GITHUB_SHA" --title "Platbook $TAG" \
                  --notes "The image is \`${IMAGE,,}:$TAG\`. Verify a package with \`gh attestation verify FILE --repo $GH_REPO\`."
          fi

  deploy:
    needs: kind
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # Two release branches must not deploy at the same time.
    concurrency: production
    # The environment defines the required reviewers and the role, region and cluster variables.
    environment: production
    permissions:
      contents: read
      packages: read
      id-token: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: aws-actions/configure-aws-credentials@789683517d297d8e6dae7a179e3ab5483a61a739 # v6.3.3
        with:
          role-to-assume: ${{ vars.AWS_ROLE }}
          aws-region: ${{ vars.AWS_REGION }}
      # The cluster pulls from ECR with its own role, so it needs no pull secret.
      - name: Copy the image to ECR
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
        run: |
          target=$(aws ecr describe-repositories --repository-names platbook \
              --query 'repositories[0].repositoryUri' --output text)
          echo "$GITHUB_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          aws ecr get-login-password | docker login "${target%%/*}" --username AWS --password-stdin
          docker buildx imagetools create --tag "$target:$GITHUB_SHA" "${IMAGE,,}:$GITHUB_SHA"
      # ops/terraform creates the role and the parameter, and its prepare.sh the namespace.
      - name: Upgrade, and compare all replicas
        env:
          CLUSTER: ${{ vars.EKS_CLUSTER }}
        run: |
          aws eks update-kubeconfig --name "$CLUSTER"
          aws ssm get-parameter --name /platbook/values --query Parameter.Value --output text >"$RUNNER_TEMP/aws.yaml"
          helm upgrade platbook ops/helm/platbook --install --wait --timeout 45m --reset-then-reuse-values \
              --namespace platbook --values ops/terraform/values.yaml --values "$RUNNER_TEMP/aws.yaml" \
              --set-string "image.tag=$GITHUB_SHA"
          helm test platbook --namespace platbook --logs
