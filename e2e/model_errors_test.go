package e2e

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/registrytest"
)

// manifestOnly puts a model without its blobs into a registry's folder.
func manifestOnly(t *testing.T, dir, name string, size int64) {
	t.Helper()
	file := filepath.Join(dir, "manifests", manifest.DefaultHost, "library", name, "latest")
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	layer := func(kind, of string, size int64) string {
		return fmt.Sprintf(`{"mediaType":"application/vnd.%s","digest":"sha256:%s","size":%d}`, kind, manifest.DigestOf([]byte(name+of)), size)
	}
	text := fmt.Sprintf(`{"schemaVersion":2,"config":%s,"layers":[%s]}`, layer("docker.container.image.v1+json", "config", 300), layer("ollama.image.model", "weights", size))
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestAnImpossibleModelOperationGivesOneClearErrorAndLosesNothing(t *testing.T) {
	testenv.Tier(t, "e2e", "figures")
	t.Parallel()
	far := t.TempDir()
	manifestOnly(t, far, "huge", 7e12)
	manifestOnly(t, far, "hollow", 1e6)
	mirror := httptest.NewServer(registrytest.New(far))
	t.Cleanup(mirror.Close)
	members := []*member{realMember(t, "a"), realMember(t, "b"), realMember(t, "c")}
	for _, m := range members {
		m.models = "replicas: 1, repair_after: 1s, mirror: " + strconv.Quote(mirror.URL)
	}
	c := form(t, members...)
	create(t, c[0].url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	if text, code := run(t, "pull", "m", "--replicas", "all", "--api", c[1].url); code != 0 {
		t.Fatalf("pull: %d %s", code, text)
	}
	for what, tc := range map[string]struct {
		args []string
		says []string
	}{
		"too large for every node":         {[]string{"pull", "huge"}, []string{"no available node has enough disk space for huge", "comes closest", "TB that the download needs", "free up"}},
		"a blob that nobody has":           {[]string{"pull", "hollow"}, []string{"a file of hollow:latest is missing", "no node can send it"}},
		"more replicas than nodes":         {[]string{"pull", "m", "--replicas", "4"}, []string{"desired replicas: 4", "nodes that can hold one: 3"}},
		"more replicas than named nodes":   {[]string{"place", "m", "--replicas", "2", "--nodes", "a"}, []string{"list of nodes has only 1: name more nodes"}},
		"a node that is none":              {[]string{"place", "m", "--nodes", "z"}, []string{"z", "ollamamax nodes"}},
		"a name that is none":              {[]string{"pull", "a/b/c/d/e:f"}, []string{"is not a valid model name"}},
		"a name for models that pass":      {[]string{"pull", "127.0.0.1:1/omx/" + strings.Repeat("a", 64) + ":omx"}, []string{"is not a valid model name"}},
		"a model that nobody has":          {[]string{"pull", "nothing"}, []string{"file does not exist"}},
		"a model that nobody has, deleted": {[]string{"rm", "nothing"}, []string{"no node has nothing"}},
		"replicas that are no number":      {[]string{"pull", "m", "--replicas", "some"}, []string{"from 1"}},
	} {
		began := time.Now()
		text, code := run(t, append(tc.args, "--api", c[1].url)...)
		if code == 0 {
			t.Errorf("%s: was done: %s", what, text)
		}
		for _, says := range tc.says {
			if !strings.Contains(text, says) {
				t.Errorf("%s: %q does not say %q", what, text, says)
			}
		}
		checkFigure(t, what, time.Since(began), 20*time.Second)
	}
	eventually(t, "what cannot be had is wanted no more", func() bool {
		_, text := ask(t, "GET", c[0].url+"/api/v1/models", "")
		return !strings.Contains(text, "hollow") && !strings.Contains(text, "huge")
	})
	for _, m := range c {
		names, _ := m.folderOf(t)
		if code, _, text := generate(t, m, "m", "still here"); code != 200 || len(names) != 1 {
			t.Errorf("%s: %d %s, %v", m.name, code, text, names)
		}
	}

	// A node that was away during a deletion deletes its replica when it is back.
	c[2].kill()
	if text, code := run(t, "rm", "m", "--api", c[0].url); code != 0 {
		t.Errorf("rm: %d %s", code, text)
	}
	eventually(t, "b has neither name nor blob", func() bool {
		names, blobs := c[1].folderOf(t)
		return len(names) == 0 && len(blobs) == 0
	})
	c[2].start(t)
	// Ollama removes the name, then empty folders, then the blobs. A create that begins before that has ended can lose its folder.
	eventually(t, "c has deleted it as well", func() bool {
		names, blobs := c[2].folderOf(t)
		return len(names) == 0 && len(blobs) == 0
	})
	if code, text := ask(t, "GET", c[0].url+"/api/v1/models/m", ""); code != 404 {
		t.Errorf("%d %s", code, text)
	}
	// A new model of this name stays.
	create(t, c[2].url, "m", filepath.Join(engineDir(t), "noise.gguf"))
	eventually(t, "the model that was made anew answers", func() bool {
		code, _, _ := generate(t, c[0], "m", "here again")
		return code == 200
	})
}
