#!/usr/bin/env bash
# Runs something with the Wine of .cache/windows, in namespaces of its own. When it ends, so does every process that it has started, and
# its files are deleted. It reaches no other host. tools/windows.sh prepares what it needs.
#
#   tools/wine.sh PROGRAM.exe [ARGUMENT...]   runs a Windows program on a new PC, in the current folder; this is for `go test -exec`
#   tools/wine.sh --template FOLDER           sets Windows up in a new Wine prefix, which the other two forms copy
#   tools/wine.sh --host COMMAND...           runs a Linux program that starts PCs itself; OLLAMAMAX_WINE_ROOT names Wine's root folder
set -euo pipefail

repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)
PATH=$PATH:/usr/sbin:/sbin

# A profile's name may have spaces and any script. e2e/windows knows this name too.
user='Анна Lee 李'

main() {
	if [[ ${1-} != --inside ]]; then
		scratch=$(mktemp -d)
		trap 'rm -rf "$scratch"' EXIT
		# The first process of a namespace takes all others with it, and setpriv ends it even if this script is killed.
		setpriv --pdeathsig KILL unshare --map-root-user --mount --net --uts --pid --fork --kill-child --mount-proc \
			"${BASH_SOURCE[0]}" --inside "$scratch" "$@"
		return
	fi

	root=$2/root home=$2/tmp
	shift 2
	mkdir "$root" "$home"
	make_root
	case $1 in
	--template) make_template "$2" ;;
	--host) OLLAMAMAX_WINE_ROOT=$root TMPDIR=$home "${@:2}" ;;
	*) run_program "$@" ;;
	esac
}

# Wine starts its own programs, which need the C library of their Debian. So they get a root folder with that Debian's /usr.
make_root() {
	local folder
	mount -t tmpfs tmpfs "$root"
	mkdir -p "$root"/{usr,etc/fonts,tmp,locale,dev,proc,sys,run/user/0}
	chmod 700 "$root/run/user/0"
	mount --bind -o ro "$repository/.cache/windows/wine/usr" "$root/usr"
	mount --bind -o ro /usr/lib/locale "$root/locale" # Wine needs C.UTF-8 for names beyond ASCII
	for folder in bin lib lib64; do ln -s "usr/$folder" "$root/$folder"; done
	for folder in dev proc sys; do mount --rbind "/$folder" "$root/$folder"; done
	share "$home"

	hostname desktop-pc
	ip link set lo up
	# As on Windows, localhost has both addresses, and ::1 comes first.
	printf '::1 localhost\n127.0.0.1 localhost\n127.0.1.1 desktop-pc\n' >"$root/etc/hosts"
	echo 'multi on' >"$root/etc/host.conf"
	echo '<fontconfig><dir>/usr/share/fonts</dir><cachedir>/tmp/fonts</cachedir></fontconfig>' >"$root/etc/fonts/fonts.conf"
	cat >"$root/wine" <<-END
		#!/bin/sh
		export USER='$user' LANG=C.UTF-8 LOCPATH=/locale XDG_RUNTIME_DIR=/run/user/0 OLLAMA_NO_CLOUD=1
		export WINEDEBUG='${WINEDEBUG:--all}' WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe=;netsh.exe,icacls.exe=n,b'
		umask 077 # Wine turns a mode into an access list
		[ "\$1" != --server ] || { shift; exec /usr/lib/x86_64-linux-gnu/wine/wineserver "\$@"; }
		exec /usr/lib/x86_64-linux-gnu/wine/wine "\$@"
	END
	chmod +x "$root/wine"
}

# share lets Wine see a folder under its own path, on the drive Z:.
share() {
	mkdir -p "$root$1"
	mount --rbind "$1" "$root$1"
}

wine() {
	env -i HOME="$home" "${variables[@]}" "$(command -v unshare)" --root "$root" --wd "${folder:-$home}" /wine "$@"
}

make_template() {
	local file builtin=/usr/lib/x86_64-linux-gnu/wine/x86_64-windows
	wine wineboot --init
	# A service may take long to start on a busy machine. The null driver lets programs open windows without a screen.
	wine reg add 'HKLM\System\CurrentControlSet\Control' /v ServicesPipeTimeout /d 120000 /f
	wine reg add 'HKLM\System\CurrentControlSet\Control\Session Manager\Environment' /v OLLAMA_NO_CLOUD /d 1 /f
	wine reg add 'HKCU\Software\Wine\Drivers' /v Graphics /d null /f
	for file in http https; do
		wine reg add "HKCR\\$file\\shell\\open\\command" /ve /d 'C:\tests\browser.exe "%1"' /f
		wine reg delete "HKCR\\$file\\shell\\open\\ddeexec" /f || true
	done
	wine --server --wait

	# Wine has copied 700 MB of its libraries. With links in their place, a copy of the prefix takes no time.
	while IFS= read -r -d '' file; do
		if cmp -s "$file" "$root$builtin/${file##*/}"; then ln -sf "$builtin/${file##*/}" "$file"; fi
	done < <(find "$home/.wine/drive_c" -type f -size +16k -print0)
	echo disable >"$home/.wine/.update-timestamp"
	mv "$home/.wine" "$1"
}

run_program() {
	local folder=$PWD name
	cp -a "$repository/.cache/windows/prefix" "$home/.wine"
	share "$repository"
	share "$(dirname "$(realpath "$1")")"
	share "$PWD"

	# Besides loopback, there is a LAN without other hosts, because mDNS needs multicast.
	ip link add name lan type veth peer name switch
	ip address add 10.11.42.1/24 dev lan
	ip link set switch up
	ip link set lan up
	ip route add 224.0.0.0/4 dev lan

	if [[ -f ${OLLAMAMAX_SKIPS-} ]]; then
		touch "$root/skips"
		mount --bind "$OLLAMAMAX_SKIPS" "$root/skips"
		variables+=('OLLAMAMAX_SKIPS=Z:\skips')
	fi
	for name in CI OLLAMAMAX_TIERS OLLAMAMAX_TEST_LOG GOGC; do
		[[ -z ${!name-} ]] || variables+=("$name=${!name}")
	done
	wine "$@" </dev/null
}

variables=()
main "$@"
exit
