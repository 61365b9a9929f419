//go:build !linux

package registry

import "syscall"

// linkKinds knows no kinds: only Linux has the bridges of containers.
func linkKinds() (map[int]linkKind, error) { return nil, nil }

// bindTo does nothing. The entrance still checks where a connection comes from.
func bindTo(string) func(network, address string, socket syscall.RawConn) error { return nil }
