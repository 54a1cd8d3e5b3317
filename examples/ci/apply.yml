# A GitHub workflow for Linux hosts: the folder cluster/ is their configuration.
# A pull request gets a comment with what it would change, and its merge applies it.
# varve must be on the runner's PATH, and the runner must reach port 4747 of the nodes.
name: varve
on:
  pull_request:
  push:
    branches: [main]
env:
  VARVE_SERVER: ${{ vars.VARVE_SERVER }} # such as 192.0.2.1,192.0.2.2,192.0.2.3
jobs:
  diff:
    if: github.event_name == 'pull_request'
    runs-on: self-hosted
    permissions: {contents: read, pull-requests: write}
    steps:
    - uses: actions/checkout@v4
      with: {submodules: true}
    - run: |
        export VARVE_CREDENTIAL="$RUNNER_TEMP/varve.pem"
        (umask 077 && echo "$CREDENTIAL" > "$VARVE_CREDENTIAL")
        varve diff --prune cluster/ -o markdown > comment.md || code=$?
        [ ! -s comment.md ] || gh pr comment "$PULL_REQUEST" --body-file comment.md
        [ "${code:-0}" -le 1 ]
      env:
        CREDENTIAL: ${{ secrets.VARVE_READER }} # from `varve certificate create review --role reader`
        GH_TOKEN: ${{ github.token }}
        PULL_REQUEST: ${{ github.event.number }}
  apply:
    if: github.event_name == 'push'
    runs-on: self-hosted
    permissions: {contents: read}
    environment: production # limit it to main, so that no pull request gets its secret
    concurrency: varve-apply
    steps:
    - uses: actions/checkout@v4
      with: {ref: main, submodules: true} # the newest commit, also if an old run is repeated
    - run: |
        export VARVE_CREDENTIAL="$RUNNER_TEMP/varve.pem"
        (umask 077 && echo "$CREDENTIAL" > "$VARVE_CREDENTIAL")
        varve apply --prune --wait cluster/
      env:
        CREDENTIAL: ${{ secrets.VARVE_DEPLOY }} # from `varve certificate create deploy`
