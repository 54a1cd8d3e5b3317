#!/usr/bin/env bash
# Prints those of the packages that have tests and concurrent code: a file starts a goroutine, or imports sync.
# The race detector sees only the process of the test. So the tools in hack/ are left out, and so are the packages in
# test/, which start the binary. Only test/past runs a log in its own process.
#
#   hack/race-packages.sh [FLAG...] PACKAGE...     the flags are those of go list
set -euo pipefail
concurrent='^\s*go [[:alpha:]].*[({)]$|\.Go\(|\bAfterFunc\(|"sync(/atomic)?"$'
module=$("${GO:-go}" list -m)
found=
while read -r package dir; do
	case ${package#"$module"/}/ in
	test/past/) ;;
	test/* | hack/*) continue ;;
	esac
	if grep -qE "$concurrent" "$dir"/*.go; then
		echo "$package"
		found=yes
	fi
done < <("${GO:-go}" list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}' "$@")
if [[ -z $found ]]; then
	echo "none of these packages has both tests and concurrent code; use: make test PKG=..." >&2
	exit 1
fi
