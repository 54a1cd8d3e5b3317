# What `make dist` builds; hack/dist.sh calls GoReleaser, and adds the image, the chart and the SBOMs.
# Every time in it is that of the commit, so that two builds are equal.
version: 2
project_name: varve
snapshot:
  version_template: "{{ .Env.DIST_VERSION }}"
changelog: {disable: true}
checksum: {disable: true}

builds:
- &build
  id: varve
  main: ./cmd/varve
  binary: varve
  goos: [linux]
  goarch: [amd64, arm64]
  ldflags: ["-s -w -X github.com/varve-net/varve/internal/x/version.version=v{{ .Version }}"]
  mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"
- <<: *build
  id: varve-cni
  main: ./cmd/varve-cni
  binary: varve-cni
- <<: *build
  id: varve-bgp
  main: ./cmd/varve-bgp
  binary: varve-bgp
# macOS gets the commands that need no kernel.
- <<: *build
  id: varve-darwin
  goos: [darwin]

archives:
- &archive
  id: linux
  ids: [varve, varve-cni, varve-bgp]
  name_template: "varve_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
  wrap_in_directory: true
  builds_info: {owner: root, group: root, mode: 0755, mtime: "{{ .Env.DIST_DATE }}"}
  files:
  - {src: ".bin/dist/tar/**/*", dst: ., info: &file {owner: root, group: root, mode: 0644, mtime: "{{ .Env.DIST_DATE }}"}}
  - &plugin {src: deploy/package/kubectl-varve, strip_parent: true, info: {owner: root, group: root, mode: 0755, mtime: "{{ .Env.DIST_DATE }}"}}
- <<: *archive
  id: darwin
  ids: [varve-darwin]
  files:
  - {src: ".bin/dist/tar/share/**/*", dst: share, info: *file}
  - *plugin

nfpms:
- formats: [deb, rpm]
  ids: [varve, varve-cni, varve-bgp]
  file_name_template: "varve_{{ .Version }}_{{ .Arch }}"
  description: |-
    Networking and policy for Linux containers, with a complete history
    varve connects containers, and enforces in BPF who may talk to whom.
  maintainer: The varve authors
  license: Apache-2.0 AND (GPL-2.0-only OR BSD-2-Clause)
  section: net
  priority: optional
  mtime: "{{ .Env.DIST_DATE }}"
  rpm: {buildhost: localhost}
  contents:
  - {src: .bin/dist/package/lib/systemd/system/*, dst: /usr/lib/systemd/system/}
  - {src: .bin/dist/package/share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: .bin/dist/package/share/doc/varve/*, dst: /usr/share/doc/varve/}
  - {src: .bin/dist/package/share/bash-completion/completions/varve, dst: /usr/share/bash-completion/completions/varve}
  - {src: .bin/dist/package/share/fish/vendor_completions.d/varve.fish, dst: /usr/share/fish/vendor_completions.d/varve.fish}
  - {src: .bin/dist/package/share/zsh/site-functions/_varve, dst: /usr/share/zsh/site-functions/_varve, packager: rpm}
  - {src: .bin/dist/package/share/zsh/site-functions/_varve, dst: /usr/share/zsh/vendor-completions/_varve, packager: deb}
  - {src: .bin/dist/package/share/doc/varve/config.yaml, dst: /etc/varve/config.yaml, type: config|noreplace, file_info: {mode: 0600}}
  - {src: varve, dst: /usr/bin/kubectl-varve, type: symlink}
  - {src: varve, dst: /usr/bin/kubectl_complete-varve, type: symlink}
  - {src: deploy/package/networkmanager.conf, dst: /usr/lib/NetworkManager/conf.d/varve.conf, file_info: {mode: 0644}}
  scripts:
    postinstall: deploy/package/postinstall
    preremove: deploy/package/preremove
    postremove: deploy/package/postremove
