# The .deb and the .rpm. dist.sh runs nfpm in a directory where "release" is an unpacked archive, and
# "units" has the systemd units and the udev rule with the paths of a package.
#
# The files in /etc/muster are not part of the package: configure.sh creates them once. So an upgrade
# never asks about them, and a removal keeps them.
name: muster
version: ${PACKAGE_VERSION}
arch: ${GOARCH}
section: admin
maintainer: The Muster authors
license: Apache-2.0
description: |-
  fault-tolerant coordinator and GPU job scheduler
  Muster starts and supervises groups of ranked processes across machines. Its
  servers replicate their state with Raft.
depends: [systemd]
umask: 0o022
rpm:
  buildhost: localhost
scripts:
  preinstall: scripts/preinstall.sh
  postinstall: scripts/postinstall.sh
  preremove: scripts/preremove.sh
  postremove: scripts/postremove.sh
contents:
  - {src: release/muster, dst: /usr/bin/muster}
  - {src: units/*.service, dst: /usr/lib/systemd/system/}
  - {dst: /usr/lib/muster, type: dir}
  - {src: release/deploy/systemd/keep-limits.sh, dst: /usr/lib/muster/keep-limits.sh}
  - {src: release/deploy/systemd/gpu-nodes.sh, dst: /usr/lib/muster/gpu-nodes.sh}
  - {src: units/gpu-nodes.rules, dst: /usr/lib/udev/rules.d/90-muster.rules}
  - {src: release/deploy/systemd/needrestart.conf, dst: /etc/needrestart/conf.d/muster.conf, type: config|noreplace}
  - {src: release/deploy/systemd/logind.conf, dst: /usr/lib/systemd/logind.conf.d/muster.conf}
  - {src: release/deploy/systemd/muster.sysusers, dst: /usr/lib/sysusers.d/muster.conf}
  - {src: release/completions/muster.bash, dst: /usr/share/bash-completion/completions/muster}
  - {src: release/completions/muster.fish, dst: /usr/share/fish/vendor_completions.d/muster.fish}
  - {src: release/completions/_muster, dst: /usr/share/zsh/vendor-completions/_muster, packager: deb}
  - {src: release/completions/_muster, dst: /usr/share/zsh/site-functions/_muster, packager: rpm}
  - {src: release/LICENSE, dst: /usr/share/doc/muster/copyright, packager: deb}
  - {dst: /usr/share/muster, type: dir}
  - {src: release/LICENSE, dst: /usr/share/muster/LICENSE}
  - {src: release/THIRD_PARTY_NOTICES, dst: /usr/share/muster/THIRD_PARTY_NOTICES}
  - {src: release/*.md, dst: /usr/share/muster/}
  - {src: release/deploy, dst: /usr/share/muster/deploy, type: tree}
  - {src: release/.github, dst: /usr/share/muster/.github, type: tree}
  - {src: release/proto, dst: /usr/share/muster/proto, type: tree}
