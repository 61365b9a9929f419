package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// The file settings.yaml of a release is what its `config show` printed, so it has every setting, except for models.share, which is in a
// data directory instead. Today's program must read each with the same value, or name it in a warning.
func TestTheSettingsOfAReleaseAreRead(t *testing.T) {
	testenv.Tier(t, "releases", "ci")
	t.Parallel()
	eachRelease(t, func(t *testing.T, folder string) {
		file := filepath.Join(folder, "settings.yaml")
		warnings, code := run(t, "config", "check", file)
		if code != 0 {
			t.Fatalf("config check: %d %s", code, warnings)
		}
		then, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		show := exec.Command(binary, "config", "show", "--config", file)
		show.Env = []string{"HOME=" + homeDir(t)}
		now, err := show.Output()
		if err != nil {
			t.Fatal("config show: ", err)
		}
		for _, lost := range lacking("", fromYAML(t, then), fromYAML(t, now)) {
			if name, _, _ := strings.Cut(lost, " "); !strings.Contains(warnings, name) {
				t.Errorf("the setting %s", lost)
			}
		}
	})
}

func fromYAML(t *testing.T, text []byte) gjson.Result {
	t.Helper()
	text, err := yaml.YAMLToJSON(text)
	if err != nil {
		t.Fatal(err)
	}
	return gjson.ParseBytes(text)
}

// lacking describes each value of then that is missing or different in now. Objects may have more fields now.
func lacking(path string, then, now gjson.Result) (lost []string) {
	below := func(name string) string { return strings.TrimPrefix(path+"."+name, ".") }
	switch {
	case then.IsObject() && len(then.Map()) > 0:
		for name, value := range then.Map() {
			lost = append(lost, lacking(below(name), value, now.Map()[name])...)
		}
	case then.IsArray() && now.IsArray() && len(then.Array()) == len(now.Array()):
		for i, value := range then.Array() {
			lost = append(lost, lacking(below(strconv.Itoa(i)), value, now.Array()[i])...)
		}
	case then.Type != now.Type || then.String() != now.String() || !now.Exists():
		lost = append(lost, path+" was "+then.Raw+", and is "+strconv.Quote(now.Raw))
	}
	return lost
}
