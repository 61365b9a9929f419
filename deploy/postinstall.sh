#!/bin/sh
# Runs after the package is installed or upgraded. It restarts the service if the service uses the package's program.
unit=/etc/systemd/system/ollamamax.service
[ ! -e /etc/systemd/system/ollamamax-connect.service ] || unit=/etc/systemd/system/ollamamax-connect.service
if grep -qs '^ExecStart=/usr/bin/ollamamax ' $unit; then
	/usr/bin/ollamamax install >/dev/null || systemctl try-restart "${unit##*/}" || true # waits for running requests
elif [ -e $unit ]; then
	echo 'The service uses another copy of OllamaMax. To switch it to this package, run: sudo /usr/bin/ollamamax install'
else
	echo 'Next: sudo ollamamax install'
fi
