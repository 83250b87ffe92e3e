# Functions for images.go. They work in the current directory, with the registry at $REGISTRY.
set -euo pipefail

# add_layer moves the directory "layer" into the image.
add_layer() {
	tar -C layer -cf layer.tar .
	umoci raw add-layer --image layout:bench layer.tar
	rm -rf layer layer.tar
}

build_small() {
	umoci init --layout layout
	umoci new --image layout:bench
	mkdir -p layer/bin layer/etc
	cp "$(command -v busybox)" layer/bin/sh
	add_layer
}

# grow MEBIBYTES BINARY adds four layers. Like a Python environment, each has a tenth of its bytes
# in small files, and the rest in a library. Copies of a binary compress as libraries do.
grow() {
	local bytes=$(($1 * 1024 * 1024 / 4))
	for i in 1 2 3 4; do
		mkdir -p "layer/opt/$i"
		head -c $((bytes * 9 / 10)) <(while cat "$2"; do :; done) >"layer/opt/$i/library"
		head -c $((bytes / 10)) "layer/opt/$i/library" | split -a 6 -b 6000 - "layer/opt/$i/module"
		add_layer
	done
}

# push TAG gives the image a new digest, which no cache has.
push() {
	umoci config --image layout:bench --config.label "tag=$1"
	skopeo --insecure-policy copy --dest-tls-verify=false oci:layout:bench "docker://$REGISTRY/bench:$1"
}

copy_and_unpack() {
	local rootless=()
	((UID == 0)) || rootless=(--rootless)
	skopeo --insecure-policy copy --src-tls-verify=false "docker://$REGISTRY/bench:$1" "oci:copy-$1:bench"
	umoci unpack "${rootless[@]}" --image "copy-$1:bench" "bundle-$1"
}
