# The .deb and the .rpm. nfpm reads this in a copy of this folder, with the program beside it.
name: quorate
version: ${VERSION}
release: "1"
arch: ${ARCH}
section: database
maintainer: The Quorate authors
homepage: https://github.com/quorate/quorate
license: Apache-2.0
description: |-
  Event store that speaks NATS
  Server and command line of a replicated event store, in one static program.
contents:
  - {src: quorate, dst: /usr/bin/quorate, file_info: {mode: 0755}}
  - {src: quorate.service, dst: /usr/lib/systemd/system/quorate.service}
  - {src: quorate-continuous-backup.service, dst: /usr/lib/systemd/system/quorate-continuous-backup.service}
  - src: quorate-continuous-backup.env
    dst: /etc/quorate-continuous-backup.env
    type: config|noreplace
    file_info: {mode: 0600} # it has the bucket's keys
  - src: quorate.yaml
    dst: /etc/quorate.yaml
    type: config|noreplace
    file_info: {mode: 0640, group: quorate} # leaf-remote may have a password
  - {src: needrestart.conf, dst: /etc/needrestart/conf.d/quorate.conf, type: config, packager: deb}
  - {src: completions/quorate.bash, dst: /usr/share/bash-completion/completions/quorate}
  - {src: completions/quorate.fish, dst: /usr/share/fish/vendor_completions.d/quorate.fish}
  - {src: completions/quorate.zsh, dst: /usr/share/zsh/vendor-completions/_quorate, packager: deb}
  - {src: completions/quorate.zsh, dst: /usr/share/zsh/site-functions/_quorate, packager: rpm}
  - {dst: /usr/share/doc/quorate, type: dir}
  - {src: licences/LICENSE, dst: /usr/share/doc/quorate/copyright}
  - {src: licences/NOTICE, dst: /usr/share/doc/quorate/NOTICE}
  - {src: licences/modules.txt, dst: /usr/share/doc/quorate/modules.txt}
scripts:
  preinstall: preinstall.sh
  postinstall: postinstall.sh
  preremove: preremove.sh
  postremove: postremove.sh
deb:
  predepends: [passwd]
rpm:
  buildhost: localhost
overrides:
  rpm:
    depends: [/usr/sbin/useradd]
