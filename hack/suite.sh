#!/usr/bin/env bash
# Splits the tests into two suites. Below test/, the gate has only those in test/gate.txt. Elsewhere, it has all but
# those in test/long.txt. The long suite has the rest.
# go test starts this script in the folder of a package, and the script starts the test binary.
#
#   go test -exec 'hack/suite.sh gate|long /PATH/test' ./...
set -euo pipefail
suite=$1 tests=$2 binary=$3
shift 3
folder=$(realpath --relative-to "$tests" .)
listed=gate
if [[ $folder == ../* ]]; then
	folder=${folder#../}
	listed=long
fi
list=$tests/$listed.txt
names=$(awk -v folder="$folder" '$1 == folder { for (i = 2; i <= NF; i++) print $i }' "$list")
for name in $names; do
	if ! grep -q "^func $name(" ./*_test.go; then
		echo "$list: the folder $folder has no test $name; correct the name, or choose another test" >&2
		exit 1
	fi
done
pattern="^(${names//$'\n'/|})\$"
if [[ $suite != "$listed" ]]; then
	exec "$binary" "-test.skip=$pattern" "$@"
elif [[ $suite == gate ]]; then
	# One package runs at a time, so that no agent starves. Meanwhile go test can link the next one.
	exec flock --close "$list" "$binary" "-test.run=$pattern" "$@"
fi
exec "$binary" "-test.run=$pattern" "$@"
