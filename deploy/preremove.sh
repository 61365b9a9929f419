#!/bin/sh
# Runs before the package is removed or upgraded. $1 is "remove" (.deb) or 0 (.rpm) if the package is removed. An upgrade must not touch the service.
unit=/etc/systemd/system/ollamamax.service
case $1 in remove | 0) ;; *) exit 0 ;; esac
if grep -qs '^ExecStart=/usr/bin/ollamamax ' $unit; then
	/usr/bin/ollamamax ollama-port return || true
	systemctl disable --now ollamamax || true
	rm -f $unit
	rule=/etc/polkit-1/rules.d/60-ollamamax.rules
	if grep -qs '^// Made by "ollamamax install"' $rule; then rm -f $rule; fi
	systemctl daemon-reload || true
	opened=/etc/ollamamax/opened-ollama-home
	if [ -e $opened ] && chmod g-x ~ollama; then rm -f $opened; fi
	echo 'This node is still a member of its cluster; its data is in /var/lib/ollamamax. To remove it, run "ollamamax remove NODE" on another node, with the name of this one.'
fi
connect=/etc/systemd/system/ollamamax-connect.service
if grep -qs '^ExecStart=/usr/bin/ollamamax ' $connect; then
	systemctl disable --now ollamamax-connect || true
	rm -f $connect
	systemctl daemon-reload || true
	echo 'The saved connection and its API key are still in /var/lib/ollamamax-connect.'
fi
# A service with another copy of the program still uses the KV cache.
[ -e $unit ] || /usr/bin/ollamamax cache off >/dev/null || true
