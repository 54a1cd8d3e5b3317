#!/usr/bin/env bash
# Splits the tests below test/ into two suites: the gate has those in test/gate.txt, and the long suite has all others.
# go test starts this script in the folder of a package, and the script starts the test binary.
#
#   go test -exec 'hack/suite.sh gate|long /PATH/test/gate.txt' ./test/...
set -euo pipefail
suite=$1 list=$2
shift 2
folder=$(realpath --relative-to "$(dirname "$list")" .)
names=$(awk -v folder="$folder" '$1 == folder { for (i = 2; i <= NF; i++) print $i }' "$list")
for name in $names; do
	if ! grep -q "^func $name(" ./*_test.go; then
		echo "$list: the folder $folder has no test $name; correct the name, or choose another test" >&2
		exit 1
	fi
done
pattern="^(${names//$'\n'/|})\$"
if [[ $suite == gate ]]; then
	# One package runs at a time, so that no agent starves. Meanwhile go test can link the next one.
	exec flock --close "$list" "$@" "-test.run=$pattern"
fi
exec "$@" "-test.skip=$pattern"
