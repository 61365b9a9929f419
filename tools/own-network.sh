#!/usr/bin/env bash
# Runs a command in a network namespace of its own, so that it shares no port with the machine and reaches no other host. That needs
# Linux with iproute2, and either root or user namespaces. Without them, the command runs in the machine's network.
#
#   tools/own-network.sh COMMAND [ARGUMENT...]
set -euo pipefail

# Besides loopback, the network has a LAN without other hosts, because mDNS needs multicast. Without a default route, a connection
# to any other network fails at once.
# shellcheck disable=SC2016 # the inner shell expands it
set_up='(
	PATH=$PATH:/usr/sbin:/sbin
	ip link set lo up
	ip link add name lan type veth peer name switch
	ip address add 10.11.42.1/24 dev lan
	ip link set switch up
	ip link set lan up
	ip route add 224.0.0.0/4 dev lan
)
exec "$@"'

if ((EUID == 0)); then
	isolate=(unshare --net sh -ec "$set_up" sh)
else
	# The user keeps their id and drops the capabilities again, so that no test takes them for root.
	isolate=(unshare --net --map-current-user --keep-caps sh -ec "$set_up" sh setpriv --inh-caps=-all --ambient-caps=-all)
fi

if "${isolate[@]}" true 2>/dev/null; then
	exec "${isolate[@]}" "$@"
fi
exec "$@"
