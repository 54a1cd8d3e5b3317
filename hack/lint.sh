#!/usr/bin/env bash
# Runs golangci-lint on the Go files that were added after a commit, committed or not. Older files are left out, also
# if they were moved or changed.
#
#   hack/lint.sh COMMIT LINTER [FLAG...]     run it in the root of the repository
set -euo pipefail
since=$1 linter=$2
shift 2
# hack/lint_rules.go imports this module. Only the linter's copy of the sources requires it.
rules_module=github.com/quasilyte/go-ruleguard/dsl@v0.3.23
if ! git cat-file -e "$since^{commit}" 2>/dev/null; then
	echo "lint: this clone lacks the commit $since, after which files count as new; run: git fetch --unshallow" >&2
	exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# With an index of its own, git also sees new and moved files that nobody has added yet.
cp "$(git rev-parse --git-path index)" "$work/index"
GIT_INDEX_FILE=$work/index git add --all --intent-to-add

# A file that has changed much and was moved no longer resembles its old self. So follow each move in the history.
mapfile -t moved < <(git -c core.quotePath=false log --reverse --format= --name-status --find-renames -l0 --diff-filter=R "$since..HEAD" -- '*.go' |
	awk -F '\t' 'NR == FNR { old[$0] = "stayed"; next }
		$2 in old { delete old[$2]; old[$3] = "moved" }
		END { for (file in old) if (old[file] == "moved") print file }' <(git -c core.quotePath=false ls-tree -r --name-only "$since") -)
changes() {
	GIT_INDEX_FILE=$work/index git -c core.quotePath=false diff --no-color --no-ext-diff --src-prefix=a/ --dst-prefix=b/ \
		--no-renames "$@"
}
mapfile -t files < <(changes --name-only --find-renames -l0 --diff-filter=A "$since" -- ':/*.go' ':(top,exclude,glob)**/testdata/**' |
	grep -vxFf <(printf '%s\n' "${moved[@]}"))

# The linter's cached findings have absolute paths. In another checkout they would match no new file, and be dropped.
# So the linter reads a copy of the sources at a fixed path, and all checkouts share its cache.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/varve/lint
tree=$cache/tree
export GOLANGCI_LINT_CACHE=$cache/findings
mkdir -p "$cache"
exec 9>"$cache/lock"
flock 9
rm -rf "$tree" && mkdir "$tree"
GIT_INDEX_FILE=$work/index git ls-files -z | tar -c --null -T - | tar -x -C "$tree"

code=0
echo "lint: ${#files[@]} Go files were added after $since"
declare -A packages # by the folder of their module
for file in "${files[@]}"; do
	dir=$(dirname "$file")
	module=$dir
	while [[ ! -e $module/go.mod && $module != . ]]; do module=$(dirname "$module"); done
	packages[$module]+="$tree/$dir"$'\n'
done
for module in "${!packages[@]}"; do
	mapfile -t dirs < <(printf %s "${packages[$module]}" | sort -u)
	"${GO:-go}" -C "$tree/$module" get "$rules_module"
	# Go would compile the root module again for a module that requires it. In a workspace, both share its packages.
	rm -f "$tree"/go.work*
	if grep -qs '^replace .* => \.\.' "$module/go.mod"; then "${GO:-go}" -C "$tree" work init . "$module"; fi
	(cd "$module" && changes --relative "$since" -- "${files[@]/#/:/}" >"$work/patch" && cd "$tree/$module" &&
		"$linter" run --config "$tree/.golangci.yml" --new-from-patch "$work/patch" --whole-files "$@" "${dirs[@]}") || code=1
done
exit $code
