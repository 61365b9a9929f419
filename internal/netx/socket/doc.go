// Package socket classifies the errors of sockets. Windows has error numbers of its own, which do not match those of package syscall.
package socket
