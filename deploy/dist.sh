#!/usr/bin/env bash
# Builds the archives and packages of a release, and their checksums. "make dist" runs it with ./muster built.
#   dist.sh DIRECTORY VERSION OS/ARCH...
# FORMATS lists the packages for Linux, such as "deb rpm". They require NFPM, the path of nfpm.
set -euo pipefail
out=$(realpath -m "$1") version=$2
shift 2
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"
rm -f "$out"/muster_*.{tar.gz,deb,rpm} "$out/SHA256SUMS"

# Each binary embeds the keeper of its own platform. The overlay leaves the one in the tree alone.
echo "{\"Replace\": {\"cmd/internal/child/keeper/binary/rank-keeper\": \"$work/keeper\"}}" >"$work/overlay.json"

SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH

# build_packages NAME packs the unpacked archive $work/NAME in each of FORMATS.
build_packages() {
	local stage=$work/packages format unit
	rm -rf "$stage"
	mkdir -p "$stage/units"
	cp -R deploy/packages "$stage/scripts"
	mv "$work/$1" "$stage/release"
	rm "$stage/release/deploy/systemd/install.sh"
	for unit in muster-server.service muster-host.service gpu-nodes.rules; do
		sed 's|/usr/local/|/usr/|g' "deploy/systemd/$unit" >"$stage/units/$unit"
	done
	chmod -R u+w,go=rX "$stage"
	# The version of a package must begin with a digit.
	local number=${version#v}
	[[ $number == [0-9]* ]] || number=0.0.0+$number
	for format in ${FORMATS:-}; do
		(cd "$stage" && PACKAGE_VERSION=$number "$NFPM" package --config scripts/nfpm.yaml --packager "$format" --target "$out/$1.$format")
	done
}

for platform; do
	export GOOS=${platform%/*} GOARCH=${platform#*/} CGO_ENABLED=0
	name=muster_${version}_${GOOS}_$GOARCH
	dir=$work/$name
	mkdir -p "$dir/completions"
	: >"$work/keeper"
	parts=(LICENSE README.md deploy/CHANGELOG.md deploy/drill.py deploy/docs deploy/container deploy/kubernetes deploy/monitoring 'proto/*.proto' '.github/*.md')
	if [[ $GOOS == linux ]]; then
		go build -tags alone -trimpath -ldflags "-s -w" -o "$work/keeper" ./cmd/keeper
		parts+=(deploy/systemd deploy/examples)
	fi
	go build -buildvcs=true -overlay "$work/overlay.json" -trimpath -ldflags "-s -w -X main.version=$version" -o "$dir/muster" ./cmd/muster
	# Only tracked files, since credentials may lie beside them.
	git ls-files -z "${parts[@]}" | xargs -0 cp --parents -t "$dir"
	deploy/notices.sh >"$dir/THIRD_PARTY_NOTICES"
	./muster completion bash >"$dir/completions/muster.bash"
	./muster completion zsh >"$dir/completions/_muster"
	./muster completion fish >"$dir/completions/muster.fish"
	tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mode=u+w,go=rX --mtime="@$SOURCE_DATE_EPOCH" -c "$name" |
		gzip -n >"$out/$name.tar.gz"
	[[ $GOOS != linux ]] || build_packages "$name"
done

cd "$out"
sums=$(sha256sum -- *)
tee SHA256SUMS <<<"$sums"
