# A GitHub workflow that comments on a pull request with the connections that it opens and closes.
# varve must be on the runner's PATH.
name: policy diff
on: pull_request
permissions: {contents: read, pull-requests: write}
jobs:
  policy:
    runs-on: ubuntu-latest
    steps:
    - uses: actions/checkout@v4
      with: {fetch-depth: 2} # HEAD is the merge, HEAD^1 its base
    - run: |
        varve policy diff HEAD^1 HEAD -o markdown > comment.md || code=$?
        [ ! -s comment.md ] || gh pr comment "$PULL_REQUEST" --body-file comment.md
        [ "${code:-0}" -le 1 ]
      env:
        GH_TOKEN: ${{ github.token }}
        PULL_REQUEST: ${{ github.event.number }}
