#!/usr/bin/env bash
# Prints the licenses and notices of all third-party code in the muster binary, for GOOS and GOARCH.
# It fails if a module has no license file.
set -euo pipefail
cd "$(dirname "$0")/.."
export LC_ALL=C

# show TITLE FILE
show() {
	printf '\n==== %s ====\n\n' "$1"
	cat "$2"
}

# Each line has a module as PATH@VERSION, its directory, and the directory of one of its packages.
format='{{with .Module}}{{if not .Main}}{{.Path}}@{{.Version}}	{{.Dir}}	{{$.Dir}}{{end}}{{end}}'
packages=$(go list -deps -f "$format" ./cmd/muster && go list -deps -tags alone -f "$format" ./cmd/keeper)
modules=$(cut -f 1 <<<"$packages" | sort -u)

# notices_of MODULE prints a path within the module, a tab and the full path of each of its notices.
# A module may contain code under other licenses, so this looks from each linked package upward.
notices_of() {
	local module top dir
	while IFS=$'\t' read -r module top dir; do
		[[ $module == "$1" ]] || continue
		for (( ; ${#dir} >= ${#top}; )); do
			find "$dir" -maxdepth 1 -type f ! -name '*.go' \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' -o -iname patents \) \
				-printf "${dir#"$top"}/%f\t%p\n"
			dir=${dir%/*}
		done
	done <<<"$packages" | sort -u
}

cat <<END
Third-party notices

The muster binary contains Go's runtime and standard library, Preact, and the Go modules below, all unmodified.
Some of them, such as github.com/hashicorp/raft, are covered by the Mozilla Public License 2.0. To get the
source code of any module, at the version in this binary, run: go mod download -json PATH@VERSION

$modules
END

# Debian's Go keeps its license apart from GOROOT. The modules below golang.org/x have the same text.
go_license=$(go env GOROOT)/LICENSE
[[ -e $go_license ]] || go_license=$(go list -m -f '{{.Dir}}' golang.org/x/sys)/LICENSE
show "Go $(go env GOVERSION)" "$go_license"
show Preact cmd/internal/console/static/preact-license.txt
for module in $modules; do
	notices=$(notices_of "$module")
	[[ $notices ]] || { echo "cannot write the notices: $module has no license file" >&2 && exit 1; }
	while IFS=$'\t' read -r name file; do
		show "$module$name" "$file"
	done <<<"$notices"
done
