package main

import (
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/tidwall/gjson"
)

// become replaces this process with a program.
func become(program string, args []string) error {
	return syscall.Exec(program, append([]string{program}, args...), os.Environ())
}

// load starts a real llama-server on another address, and returns the context window of the loaded model. Each process ends with the other.
func load(program string, args []string, paced *pace) (window int, err error) {
	// This process holds its port on 127.0.0.1, so no other runner can choose it.
	const host = "127.0.0.2"
	address := net.JoinHostPort(host, argument(args, "--port"))
	args = slices.Clone(args)
	args[slices.Index(args, "--host")+1] = host
	if at := slices.Index(args, "--mmproj"); at >= 0 && isFakeProjector(args[at+1]) {
		args = slices.Delete(args, at, at+2)
	}

	// Ollama turns mmap off on the CPU and when RAM is short. The real server would then read gigabytes of weights that it never uses.
	args = append(args, "--load-mode", "mmap", "--no-repack")

	command := exec.Command(program, args...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	if paced != nil {
		command.Stderr = paced

		// A node finds a runner by the path of its model. It must not find the real server, which is always idle.
		model := &command.Args[slices.Index(command.Args, "--model")+1]
		command.Dir, *model = filepath.Split(*model)
	}
	keepRunning(command, address)

	resp, err := http.Get("http://" + address + "/props")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	props, err := io.ReadAll(resp.Body)
	return int(gjson.GetBytes(props, "default_generation_settings.n_ctx").Int()), err
}

// keepRunning starts a llama-server, and returns when it is healthy at an address.
func keepRunning(command *exec.Cmd, address string) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	go func() {
		runtime.LockOSThread() // the signal comes when this thread ends
		log.Fatal("llama-server has ended: ", command.Run())
	}()
	for !isHealthy(address) {
		time.Sleep(50 * time.Millisecond)
	}
}

// isFakeProjector reports whether a file has only enough of a header for Ollama, so that llama.cpp would refuse it.
func isFakeProjector(path string) bool {
	file, err := os.Stat(path)
	return err != nil || file.Size() < 1<<20
}

func isHealthy(address string) bool {
	resp, err := http.Get("http://" + address + "/health")
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
