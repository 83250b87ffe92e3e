# ../docs/guides/containers.md shows the first start.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: muster
resources:
  - servers.yaml
  - hosts.yaml
# Set newName and newTag to the images in your registry. That of the hosts also has your programs.
images:
  - {name: muster, newName: registry.example/muster, newTag: dev}
  - {name: muster-host, newName: registry.example/muster, newTag: dev}
