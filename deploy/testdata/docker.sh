# Podman stands in for Docker in the commands of containers.md.
export DOCKER_HOST=unix:///run/podman.sock BUILDAH_FORMAT=docker PATH=$LAB:$PATH
podman system service --time 0 $DOCKER_HOST &
eventually test -S /run/podman.sock
ln -s "$(command -v podman)" "$LAB/docker"
docker() {
	if [[ $1 == compose ]]; then docker-compose "${@:2}"; else podman "$@"; fi
}
