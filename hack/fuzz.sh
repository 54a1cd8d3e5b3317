#!/usr/bin/env bash
# Runs fuzzers one after the other, and names those that failed at the end.
#
# Usage: hack/fuzz.sh TIME REGEXP PACKAGE...
# FUZZ_WORKERS is the number of processes of each fuzzer; the default is one for each core.
# FUZZ_COVER=package guides a fuzzer only by the coverage of its own package, which saves a build of the whole module.
set -euo pipefail

time=$1 pattern=$2
shift 2
go=${GO:-go}
module=$($go list -m)
cache=$($go env GOCACHE)/fuzz
covered=$module/...=
[[ ${FUZZ_COVER:-} != package ]] || covered=
binary=$(mktemp)
trap 'rm -f "$binary"' EXIT

packages=$($go list -f '{{.ImportPath}} {{.Dir}} {{join .TestGoFiles " "}} {{join .XTestGoFiles " "}}' "$@")
# The fuzzer of Go sometimes reports the end of its own time as an error. That of a fuzz function would have a file and a line.
time_is_up=$'s)\n    context deadline exceeded\nFAIL'
passed=0 failed=()
while read -r -u 3 package dir files; do
  [[ -n $files ]] || continue
  # shellcheck disable=SC2086 # files is a list
  fuzzers=$(cd "$dir" && sed -nE 's/^func (Fuzz\w*)\(\w+ \*testing\.F\).*/\1/p' $files | { grep -E -- "$pattern" || [[ $? == 1 ]]; })
  [[ -n $fuzzers ]] || continue
  name=./${package#"$module"/}
  # `go test -fuzz` would compile all dependencies again, with coverage counters. This gives counters only to the packages
  # of this module. The others come from the build cache, and the fuzzer does not spend its time on their branches.
  if ! $go test -c -vet=off -ldflags=-w -gcflags="$covered-dwarf=false -d=libfuzzer" -o "$binary" "$package"; then
    failed+=("$name does not build")
    continue
  fi
  for fuzzer in $fuzzers; do
    # By default, a fuzzer may spend a minute to shorten one input.
    if output=$(cd "$dir" && "$binary" -test.run '^$' -test.fuzz "^$fuzzer\$" -test.fuzztime "$time" -test.fuzzminimizetime 100x \
      -test.fuzzcachedir "$cache/$package" -test.parallel "${FUZZ_WORKERS:-$(nproc)}" 2>&1) || [[ $output == *"$time_is_up" ]]; then
      passed=$((passed + 1))
      echo "ok   $name $fuzzer: $(grep '^fuzz: ' <<<"$output" | tail -n 1 | cut -d ' ' -f 2-)"
    else
      failed+=("$name $fuzzer")
      printf 'FAIL %s %s\n%s\n' "$name" "$fuzzer" "$output"
    fi
  done
done 3<<<"$packages"

if ((passed + ${#failed[@]} == 0)); then
  echo "no fuzzer of $* matches '$pattern'" >&2
  exit 1
fi
echo "$passed fuzzers passed, ${#failed[@]} failed"
if ((${#failed[@]} > 0)); then
  printf 'FAIL %s\n' "${failed[@]}"
  exit 1
fi
