package e2e

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

func TestFieldSystemsArm64WorksBesideAmd64(t *testing.T) {
	testenv.Tier(t, "e2e")
	systemsDir(t)
	linux, linuxModels := folderMember(t, "linux", quietModels)
	arm, armModels := folderMember(t, "arm", quietModels)
	arm.executable = underQemu(t)
	write(t, linuxModels, "of-linux", 1e6, 0)
	write(t, armModels, "of-arm", 1e6, 1)

	c := form(t, linux, arm)
	eachAsksEach := func() {
		for _, asked := range c {
			for _, writer := range c {
				eventually(t, asked.name+" gets an answer from "+writer.name, func() bool {
					code, node, _ := generate(t, asked, "of-"+writer.name, "Hello")
					return code == 200 && node == writer.name
				})
			}
		}
	}
	eachAsksEach()
	if n := nodeOf(t, linux, "arm"); n.Arch != "arm64" {
		t.Errorf("the arm64 machine tells %+v", n.Machine)
	}

	id := nodeOf(t, linux, "arm").ID
	arm.kill()
	arm.start(t)
	arm.up(t)
	if c.settled(t); nodeOf(t, arm, "arm").ID != id {
		t.Error("arm is another node after its restart")
	}
	eachAsksEach()

	for _, from := range c {
		model := "of-" + from.name
		if text, code := run(t, "place", model, "--replicas", "2", "--api", arm.url); code != 0 {
			t.Fatalf("place %s: exit status %d: %s", model, code, text)
		}
		eventually(t, "both have the same copy of "+model, func() bool {
			held := heldBy(t, linux, model)
			return len(held) == 2 && held["arm"] == held["linux"]
		})
	}
}
