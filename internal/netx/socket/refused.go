package socket

import (
	"errors"
	"syscall"
)

// wsaeconnrefused is Windows' error for a refused connection, which does not match syscall.ECONNREFUSED.
const wsaeconnrefused = syscall.Errno(10061)

// Refused reports whether a dial has failed because nothing listens at the address.
func Refused(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, wsaeconnrefused)
}
