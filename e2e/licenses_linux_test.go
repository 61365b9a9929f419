package e2e

import (
	"bytes"
	"debug/buildinfo"
	"os"
	"path/filepath"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestEveryPackageHasTheLicencesOfWhatItsBinaryLinks(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	const file, docs = "THIRD_PARTY_LICENSES.txt", "usr/share/doc/ollamamax"
	name, dir := filepath.Join(released(t), "ollamamax-linux-amd64.image.tar"), t.TempDir()
	image := unpackImage(t, name).root
	licences := contentOf(t, image, docs, file)

	build, err := buildinfo.ReadFile(filepath.Join(image, "usr/bin/ollamamax"))
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"Component: Go runtime and standard library, " + build.GoVersion,
		"go mod download -json github.com/hashicorp/raft@",
		"--- STIXTwoMath.LICENSE ---",
	}
	for _, module := range build.Deps {
		want = append(want, "Component: "+module.Path+"@"+module.Version+"\n")
	}
	const vendored = "../internal/page/files/lib"
	libraries, err := os.ReadDir(vendored)
	if err != nil {
		t.Fatal(err)
	}
	for _, library := range libraries {
		want = append(want, string(contentOf(t, vendored, library.Name(), "LICENSE")))
	}
	for _, text := range want {
		if !bytes.Contains(licences, []byte(text)) {
			t.Errorf("the image's %s lacks %.100q", file, text)
		}
	}

	const packages = "../dist/ollamamax-linux-amd64"
	outputOf(t, testenv.Program(t, "dpkg-deb"), "-x", packages+".deb", dir)
	for kind, content := range map[string][]byte{
		".deb":    contentOf(t, dir, docs, file),
		".rpm":    rpmPayload(t, contentOf(t, packages+".rpm")),
		".tar.gz": []byte(outputOf(t, "tar", "-xzOf", packages+".tar.gz", file)),
	} {
		if !bytes.Contains(content, licences) {
			t.Errorf("the %s does not have the image's %s", kind, file)
		}
	}
}
