#!/usr/bin/env bash
# Builds the archives of a release and their checksums. "make dist" runs it with ./muster built.
#   dist.sh DIRECTORY VERSION OS/ARCH...
set -euo pipefail
out=$(realpath -m "$1") version=$2
shift 2
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"
rm -f "$out"/muster_*.tar.gz "$out/SHA256SUMS"

# Each binary embeds the keeper of its own platform. The overlay leaves the one in the tree alone.
echo "{\"Replace\": {\"cmd/internal/child/keeper/binary/rank-keeper\": \"$work/keeper\"}}" >"$work/overlay.json"

for platform; do
	export GOOS=${platform%/*} GOARCH=${platform#*/} CGO_ENABLED=0
	name=muster_${version}_${GOOS}_$GOARCH
	dir=$work/$name
	mkdir -p "$dir/completions"
	: >"$work/keeper"
	parts=(LICENSE README.md deploy/drill.py deploy/docs deploy/container deploy/kubernetes deploy/monitoring)
	if [[ $GOOS == linux ]]; then
		go build -tags alone -trimpath -ldflags "-s -w" -o "$work/keeper" ./cmd/keeper
		parts+=(deploy/systemd deploy/examples)
	fi
	go build -overlay "$work/overlay.json" -trimpath -ldflags "-s -w -X main.version=$version" -o "$dir/muster" ./cmd/muster
	# Only tracked files, since credentials may lie beside them.
	git ls-files -z "${parts[@]}" | xargs -0 cp --parents -t "$dir"
	./muster completion bash >"$dir/completions/muster.bash"
	./muster completion zsh >"$dir/completions/_muster"
	./muster completion fish >"$dir/completions/muster.fish"
	tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mode=u+w,go=rX --mtime="@$(git log -1 --format=%ct)" -c "$name" |
		gzip -n >"$out/$name.tar.gz"
done

cd "$out"
sums=$(sha256sum -- *)
tee SHA256SUMS <<<"$sums"
