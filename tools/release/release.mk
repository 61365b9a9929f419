# The version, the packages and the steps of a release. The Makefile includes this file, so paths start at the repository's root.
RELEASE := $(shell sed -n 's/^const release = "\(.*\)"/\1/p' cmd/ollamamax/version.go)
COMMIT  := $(shell git rev-parse HEAD 2>/dev/null | cut -c1-7)$(shell git diff --quiet HEAD 2>/dev/null; [ $$? != 1 ] || echo .dirty)
VERSION := $(RELEASE)$(if $(COMMIT),+$(COMMIT))
# A package's version must rise from commit to commit.
COMMITTED := $(shell TZ=UTC git log -1 --format=%cd --date=format-local:%Y%m%d%H%M%S 2>/dev/null)
PACKAGE_VERSION := $(RELEASE)+$(COMMITTED).$(COMMIT)
LDFLAGS := -s -w -X main.commit=$(COMMIT) -X main.committed=$(COMMITTED)
# Go's own record of the commit would differ between clones, because it depends on their tags and untracked files.
BUILD := -trimpath -buildvcs=false -ldflags '$(LDFLAGS)'
# The man page and the completion of three shells, as /usr/local has them.
SHARE := share/man/man1/ollamamax.1 share/bash-completion/completions/ollamamax share/zsh/site-functions/_ollamamax \
  share/fish/vendor_completions.d/ollamamax.fish
# What an archive has beside the program: README.md and the pages that it links to.
MANUAL := README.md LICENSE CHANGELOG.md CONTRIBUTING.md DESIGN.md SECURITY.md docs internal/config/example.yaml \
  deploy/prometheus deploy/grafana '*/README.md'
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64
# The model of the smoke tests.
MODEL ?= smollm2:135m

.PHONY: share package manifest reproducible smoke smoke-docker compatibility check-tag publish

share: build
	cd bin && mkdir -p $(dir $(SHARE))
	bin/ollamamax man >bin/$(word 1,$(SHARE))
	bin/ollamamax completion bash >bin/$(word 2,$(SHARE))
	bin/ollamamax completion zsh >bin/$(word 3,$(SHARE))
	bin/ollamamax completion fish >bin/$(word 4,$(SHARE))
	bin/ollamamax completion powershell >bin/completion.ps1
	gzip -9n <bin/$(word 1,$(SHARE)) >bin/ollamamax.1.gz

# For reproducible builds, files get the time of the commit. A .zip stores it as local time, and the locale orders checksums.txt.
package: export SOURCE_DATE_EPOCH := $(shell git log -1 --format=%ct 2>/dev/null)
package: export TZ := UTC
package: export LC_ALL := C
package: .cache/bin/nfpm share  ## release archives and packages for every platform, in dist/
	rm -rf dist && mkdir dist
	@for p in $(PLATFORMS); do \
	  os=$${p%/*}; arch=$${p#*/}; name=ollamamax-$$os-$$arch; ext=; [ $$os = windows ] && ext=.exe; \
	  echo "build $$p"; \
	  [ $$os != windows ] || $(PLAIN) $(GO) run -C tools ./resources .. $$arch $(VERSION) || exit 1; \
	  GOOS=$$os GOARCH=$$arch CGO_ENABLED=0 $(GO) build $(BUILD) -o bin/$$name ./cmd/ollamamax || exit 1; \
	  rm -f cmd/ollamamax/resources_windows_$$arch.syso; \
	  mkdir -p bin/$$p && ln -f bin/$$name bin/$$p/ollamamax$$ext || exit 1; \
	  $(PLAIN) $(GO) run -C tools ./licenses .. $$os $$arch >bin/$$p/THIRD_PARTY_LICENSES.txt || exit 1; \
	  kind=tar.gz; more='$(foreach file,$(SHARE),--prefix=$(dir $(file)) --add-file=bin/$(file)) --prefix='; \
	  [ $$os != windows ] || { kind=zip; more=--add-file=bin/completion.ps1; }; \
	  git -c tar.umask=022 archive --format=$$kind --add-file=bin/$$p/ollamamax$$ext --add-file=bin/$$p/THIRD_PARTY_LICENSES.txt \
	    $$more -o dist/$$name.$$kind HEAD $(MANUAL) || exit 1; \
	  [ $$os != windows ] || { cp bin/$$name dist/$$name.exe && cat LICENSE bin/$$p/THIRD_PARTY_LICENSES.txt >dist/$$name.licenses.txt; } || exit 1; \
	  [ $$os != linux ] || for kind in deb rpm; do \
	    ARCH=$$arch PACKAGE_VERSION=$(PACKAGE_VERSION) .cache/bin/nfpm package -f deploy/nfpm.yaml -p $$kind -t dist/$$name.$$kind || exit 1; \
	  done; \
	done
	cp deploy/install.sh dist
	$(PLAIN) $(GO) run -C tools/image . -root ../.. -version $(VERSION) $(PLATFORMS) && cp deploy/compose*.yaml deploy/kubernetes.yaml dist
	git -C deploy/helm -c tar.umask=022 archive -o $(CURDIR)/dist/ollamamax-chart.tgz HEAD ollamamax
	cd dist && sha256sum * >checksums.txt

manifest:                     ## renders deploy/kubernetes.yaml from the Helm chart; needs helm or micromamba
	tools/manifest.sh

reproducible: .cache/bin/nfpm ## packages HEAD in two clones, and compares the checksums
	tools/release/reproducible.sh $(PLATFORMS)

smoke:                        ## with DISPOSABLE=1: installs dist/ as a service on this machine, runs selftest, and uninstalls
	tools/release/smoke.sh dist '$(MODEL)'

smoke-docker:                 ## the same with the image and Docker Compose
	tools/release/smoke-docker.sh dist '$(MODEL)'

compatibility: engine clients ## tests against the newest official Ollama, or the binary in OLLAMA
	$(PARTS) $(PLAIN) tools/release/compatibility.sh

check-tag:                    ## whether this checkout can be released as TAG
	tools/release/check-tag.sh $(RELEASE)

publish: check-tag            ## pushes the images of dist/ to IMAGE, and drafts the GitHub release of TAG
	tools/release/publish.sh $(RELEASE)

.cache/bin/nfpm: tools/nfpm/go.mod
	$(PLAIN) $(GO) build -C tools/nfpm -ldflags '-s -w' -o ../../$@ github.com/goreleaser/nfpm/v2/cmd/nfpm
	touch $@
