#!/usr/bin/env bash
# Prints those of the packages whose tests need no root: they make no network namespace, and are not in test/.
# In other packages, the files with such tests have the constraint "//go:build !unit".
#
#   hack/unit-packages.sh PACKAGE...
set -euo pipefail
"${GO:-go}" list -tags unit -test -f '{{.ImportPath}} {{join .Deps " "}}' "$@" |
	awk '$1 ~ /\.test$/ && $1 !~ /\/varve\/test\// && !/\/internal\/(testkit\/testns|x\/netns)( |$)/ { sub(/\.test$/, "", $1); print $1; n++ }
	END { if (!n) { print "none of these packages has tests that run without root; use: make test PKG=..." > "/dev/stderr"; exit 1 } }'
