#!/usr/bin/env bash
# Checks the project's JavaScript with ESLint, and the types of the page's files with TypeScript. It installs both in .cache/javascript.
#
# tools/javascript/unchecked.txt lists the files that have no types, and get only the rule no-single-read. Add no file to it.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=lint into=$PWD/.cache/javascript
. tools/parts.sh

main() {
	local bin=$into/npm/node_modules/.bin file page=()
	needs_node "the JavaScript check"
	begin_parts
	part javascript install_checkers npm/node_modules/.bin/tsc "$(cat tools/javascript/{package-lock.json,*.mjs} | checksum)"
	for file in internal/page/files/*.js; do
		grep -qxF "$file" tools/javascript/unchecked.txt && continue
		grep -qxF '// @ts-check' "$file" || fail "$file needs the line // @ts-check, and types in JSDoc"
		page+=("$file")
	done
	"$bin/eslint" --config "$into/npm/eslint.config.mjs" "${page[@]}" e2e/clients/*.mjs
	"$bin/tsc" --noEmit --strict --allowJs --skipLibCheck --target es2023 --module es2022 --moduleResolution bundler "${page[@]}"
}

install_checkers() {
	mkdir "$work/npm"
	cp tools/javascript/{package.json,package-lock.json,.npmrc,*.mjs} "$work/npm"
	(cd "$work/npm" && npm ci --silent) || fail "ESLint and TypeScript were not installed (above)"
	rm -rf "$into/npm"
	mv "$work/npm" "$into/npm"
	version="ESLint $("$into/npm/node_modules/.bin/eslint" --version), TypeScript $("$into/npm/node_modules/.bin/tsc" --version)"
}

main "$@"
