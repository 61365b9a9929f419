package machine

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestAWatchReportsChangesAndLetsEverythingBeDeleted(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "models")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const manifest = `manifests\李\latest`
	must(os.MkdirAll(filepath.Join(dir, `manifests\李`), 0o700))

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	paths := make(chan string, 1000)
	ended := make(chan error)
	go func() { ended <- watchFolder(ctx, dir, func(path string) { paths <- path }) }()
	await := func(want string) {
		t.Helper()
		for {
			select {
			case got := <-paths:
				if got == want {
					return
				}
			case err := <-ended:
				t.Fatalf("the watch has ended with %v, want a change of %q", err, want)
			}
		}
	}
	await("")

	// Wine watches an existing subfolder only once somebody has opened it.
	must(filepath.WalkDir(dir, func(_ string, _ fs.DirEntry, err error) error { return err }))
	must(os.WriteFile(filepath.Join(dir, manifest), []byte("{}"), 0o600))
	await(manifest)

	must(os.RemoveAll(filepath.Join(dir, "manifests")))
	await("manifests")

	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
	must(os.Remove(dir))
	if err := watchFolder(t.Context(), dir, nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("for a missing folder: got %v, want that it does not exist", err)
	}
}
