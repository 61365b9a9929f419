package main

import (
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"
)

// become replaces this process with a program.
func become(program string, args []string) error {
	return syscall.Exec(program, append([]string{program}, args...), os.Environ())
}

// load starts a real llama-server on another port, and returns when it has loaded the model. Each process ends with the other.
func load(program string, args []string) error {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	address := free.Addr().String()
	if err := free.Close(); err != nil {
		return err
	}
	_, port, _ := net.SplitHostPort(address) // it comes from the listener
	args = slices.Clone(args)
	args[slices.Index(args, "--port")+1] = port
	if at := slices.Index(args, "--mmproj"); at >= 0 { // the projectors of the test are fakes
		args = slices.Delete(args, at, at+2)
	}

	command := exec.Command(program, args...)
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	go func() {
		runtime.LockOSThread() // the signal comes when this thread ends
		log.Fatal("llama-server has ended: ", command.Run())
	}()
	for !isHealthy(address) {
		time.Sleep(50 * time.Millisecond)
	}
	return nil
}

func isHealthy(address string) bool {
	resp, err := http.Get("http://" + address + "/health")
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
