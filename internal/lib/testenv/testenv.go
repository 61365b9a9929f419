// Package testenv fits tests to the machine that runs them. Only tests import it.
//
// A test calls Missing if the machine lacks something that CI has. A plain t.Skip is for tests that `make test-all` is not meant to
// run, such as those of `make field` or of another operating system. SkipOnWindows and SkipInWine are such skips, and say which of the
// two lacks what the test needs.
package testenv

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// Missing skips a test because the machine lacks a part, such as a program. The remedy says how to get it. The test is added to the list
// that tools/summary.sh prints. If the variable CI is set, the test fails instead.
func Missing(t testing.TB, part, remedy string) {
	t.Helper()
	reason := part + ": " + remedy
	if os.Getenv("CI") != "" {
		t.Fatal("CI may not skip this test, which needs " + reason)
	}

	if list := os.Getenv("OLLAMAMAX_SKIPS"); list != "" {
		err := appendLine(list, reason+"\t"+t.Name())
		if err != nil {
			t.Fatalf("record the skip: %v", err)
		}
	}

	t.Skip("needs " + reason)
}

func appendLine(path, line string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, line)
	return errors.Join(err, file.Close())
}

// Program returns the path of a program on the PATH, or calls Missing.
func Program(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name, "install it, and put it on the PATH")
	}
	return path
}

// Clients returns the folder that `make clients` fills, or calls Missing.
func Clients(t testing.TB) string {
	t.Helper()
	dir := os.Getenv("OLLAMAMAX_CLIENTS")
	if _, err := os.Stat(dir); err != nil {
		Missing(t, "the npm clients", "install Node.js 26 or later with npm, and run `make test-all`")
	}
	return dir
}

// Multicast calls Missing unless this machine receives its own multicast, which mDNS needs.
func Multicast(t testing.TB) {
	t.Helper()
	if !hearsMulticast() {
		Missing(t, "multicast", "connect to a network, and allow UDP port 5353 in the firewall")
	}
}

// hearsMulticast sends an empty DNS message to the mDNS group, and reports whether any packet arrives from that group.
func hearsMulticast() bool {
	const (
		dnsHeaderSize = 12
		maxPacket     = 1500
	)

	group := &net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: 5353}
	listener, err := net.ListenMulticastUDP("udp4", nil, group)
	if err != nil {
		return false
	}
	defer listener.Close()

	sender, err := net.DialUDP("udp4", nil, group)
	if err != nil {
		return false
	}
	defer sender.Close()
	_, err = sender.Write(make([]byte, dnsHeaderSize))
	if err != nil {
		return false
	}

	_ = listener.SetReadDeadline(time.Now().Add(5 * time.Second))
	_, _, err = listener.ReadFrom(make([]byte, maxPacket))
	return err == nil
}

// ClearSettings removes the environment variables that configure the developer's own Ollama and cluster, or point to them.
func ClearSettings() {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if isSetting(name) {
			_ = os.Unsetenv(name)
		}
	}
}

func isSetting(name string) bool {
	switch name {
	case "OLLAMA_NO_CLOUD":
		// This one stays, because it only keeps an Ollama off the internet.
		return false
	case "OLLAMAMAX_API", "OLLAMAMAX_TOKEN", "OLLAMAMAX_ENGINE_KEY":
		return true
	}
	return strings.HasPrefix(name, "OLLAMA_") || strings.HasPrefix(name, "LLAMA_")
}
