package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/connect"
)

func TestDoctorDoesNotTellAUserOfConnectToStartANode(t *testing.T) {
	needsNoService(t)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("USERPROFILE", t.TempDir())
	dir := defaultConnectDir()
	if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, connect.File), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	printFindings(&out, diagnoseStopped(errors.New("refused")))
	wantOutput(t, "doctor/only-connects", out.String())
}
