# Defines the deb and rpm packages that deploy/release builds.
name: horolog
arch: ${GOARCH}
platform: linux
version: ${VERSION}
maintainer: horolog
description: |
  A scheduler for delayed webhooks, cron and job queues
  Nodes share a replicated log. When a task is due, they call your service or lease the task to a worker.
license: MIT OR Apache-2.0
section: net
contents:
  - { src: "${PACKAGE_DIR}/root/usr/local/bin/horolog", dst: /usr/bin/horolog, file_info: { mode: 0755 }, expand: true }
  - { src: "${PACKAGE_DIR}/horolog.service", dst: /usr/lib/systemd/system/horolog.service, expand: true }
  - { src: "${PACKAGE_DIR}/horolog.bash", dst: /usr/share/bash-completion/completions/horolog, expand: true }
  - { src: "${PACKAGE_DIR}/horolog.zsh", dst: /usr/share/zsh/vendor-completions/_horolog, expand: true }
  - { src: "${PACKAGE_DIR}/horolog.fish", dst: /usr/share/fish/vendor_completions.d/horolog.fish, expand: true }
  - { src: "${PACKAGE_DIR}/man", dst: /usr/share/man/man1, type: tree, expand: true }
  - { src: deploy/package/node.env, dst: /etc/horolog/node.env, type: config|noreplace, file_info: { mode: 0644 } }
  - { src: deploy/package/horolog.toml, dst: /etc/horolog/horolog.toml, type: config|noreplace, file_info: { mode: 0644 } }
  - { src: "${PACKAGE_DIR}/root/usr/share/doc/horolog/LICENSE-*", dst: /usr/share/doc/horolog/, expand: true }
  - { src: "${PACKAGE_DIR}/changelog.gz", dst: /usr/share/doc/horolog/changelog.gz, expand: true }
  # Minimal Debian systems drop every file in this directory except `copyright`.
  - { src: "${PACKAGE_DIR}/root/usr/share/doc/horolog/THIRD-PARTY-NOTICES", dst: /usr/share/doc/horolog/copyright, packager: deb, expand: true }
  - { src: copyright, dst: /usr/share/doc/horolog/THIRD-PARTY-NOTICES, type: symlink, packager: deb, file_info: { mode: 0777 } }
  - { src: "${PACKAGE_DIR}/root/usr/share/doc/horolog/THIRD-PARTY-NOTICES", dst: /usr/share/doc/horolog/THIRD-PARTY-NOTICES, type: license, packager: rpm, expand: true }
# The unit's reload command needs /bin/kill. Bridges verify TLS servers with the system's CA certificates.
overrides:
  deb:
    depends: [ca-certificates, passwd, procps]
  rpm:
    depends: [ca-certificates, shadow-utils, util-linux]
scripts:
  postinstall: deploy/package/installed.sh
  preremove: deploy/package/remove.sh
