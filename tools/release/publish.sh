#!/usr/bin/env bash
# publish.sh RELEASE pushes the images in dist/ as IMAGE:RELEASE, and drafts a GitHub release with all files in dist/.
# docker and gh must be signed in.
set -euo pipefail

release=$1
: "${IMAGE:?set it to the name of the image in your registry, without a tag}"
image=${IMAGE,,}:$release # registries refuse the capitals that a repository name may have

(cd dist && sha256sum --check --quiet checksums.txt)
built=$(dpkg-deb --field dist/ollamamax-linux-amd64.deb Version)
if [[ $built != *".$(git rev-parse HEAD | cut -c1-7)" ]]; then
	echo "make publish: dist/ has $built, which is not this commit: run make package" >&2
	exit 1
fi

# A registry overwrites a tag without asking, and a rebuild with a newer Go is another binary. The list includes drafts.
released=$(gh release list --limit 1000 --json tagName --jq '.[].tagName')
if grep -qxF "v$release" <<<"$released"; then
	echo "make publish: v$release already has a release: delete it if it is a draft, or else choose a new version" >&2
	exit 1
fi

for arch in amd64 arm64; do
	docker load --input "dist/ollamamax-linux-$arch.image.tar"
	docker tag localhost/ollamamax:latest "$image-$arch"
	docker push "$image-$arch"
done
docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"

flags=(--draft --verify-tag --title "OllamaMax $release" --notes-file -)
[[ $release != *-* ]] || flags+=(--prerelease)
{
	awk -v heading="## $release" '/^## / { inside = ($0 == heading); next } inside' CHANGELOG.md
	echo "Container image: \`$image\`"
} | gh release create "v$release" "${flags[@]}" dist/*
