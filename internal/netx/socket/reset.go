package socket

import (
	"errors"
	"syscall"
)

// wsaeconnreset is Windows' error for a reset connection, which does not match syscall.ECONNRESET.
const wsaeconnreset = syscall.Errno(10054)

// Reset reports whether a read or a write has failed because the other side has reset the connection.
func Reset(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) || errors.Is(err, wsaeconnreset)
}
