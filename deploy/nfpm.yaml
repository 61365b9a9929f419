# Describes the .deb and the .rpm. `make package` sets the variables.
name: ollamamax
arch: ${ARCH}
version: ${PACKAGE_VERSION}
maintainer: The OllamaMax authors <packages@ollamamax.invalid>
description: |
  All your Ollamas, one address.
  One program beside each Ollama turns them into one fault-tolerant cluster.
license: MIT
section: net
rpm:
  buildhost: localhost # the real name would make the package differ between machines
contents:
  - src: bin/ollamamax-linux-${ARCH}
    dst: /usr/bin/ollamamax
    expand: true
    file_info: {mode: 0755}
  - src: LICENSE
    dst: /usr/share/doc/ollamamax/copyright
    file_info: {mode: 0644}
  - src: bin/linux/${ARCH}/THIRD_PARTY_LICENSES.txt
    dst: /usr/share/doc/ollamamax/THIRD_PARTY_LICENSES.txt
    expand: true
    file_info: {mode: 0644}
  - src: bin/ollamamax.1.gz
    dst: /usr/share/man/man1/ollamamax.1.gz
    file_info: {mode: 0644}
  - src: bin/share/bash-completion/completions/ollamamax
    dst: /usr/share/bash-completion/completions/ollamamax
    file_info: {mode: 0644}
  - src: bin/share/zsh/site-functions/_ollamamax
    dst: /usr/share/zsh/vendor-completions/_ollamamax
    packager: deb
    file_info: {mode: 0644}
  - src: bin/share/zsh/site-functions/_ollamamax
    dst: /usr/share/zsh/site-functions/_ollamamax
    packager: rpm
    file_info: {mode: 0644}
  - src: bin/share/fish/vendor_completions.d/ollamamax.fish
    dst: /usr/share/fish/vendor_completions.d/ollamamax.fish
    file_info: {mode: 0644}
scripts:
  postinstall: deploy/postinstall.sh
  preremove: deploy/preremove.sh
