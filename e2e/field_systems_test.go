package e2e

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Wine shows the calls to Windows and its rules for open files. It has no UDP that Go can use, no firewall, no accounts and no sleep.
func TestFieldSystemsWindowsAndArm64WorkBesideLinux(t *testing.T) {
	systemsDir(t)
	taken, err := net.Listen("tcp", ":80") // as Windows often does; this network has only loopback
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	w := startWine(t)
	w.write(t, "windows/system32/nvidia-smi.bat", "@echo GPU-1, NVIDIA GeForce RTX 4090, 24564, 23000, 3, 41\r\n")

	linux, linuxModels := folderMember(t, "linux", quietModels)
	arm, armModels := folderMember(t, "arm", quietModels)
	arm.executable = underQemu(t)
	pcModels, engine := t.TempDir(), freeAddr(t)
	start(t, nil, w.run, "fakeengine.exe", "-listen", engine, "-folder", pcModels)
	pc := &member{name: "pc", dataDir: t.TempDir(), executable: launcher(t, w.run, "ollamamax.exe"), args: []string{"--engine-url", "http://" + engine}}
	for i, m := range []struct{ name, folder string }{{"linux", linuxModels}, {"arm", armModels}, {"pc", pcModels}} {
		write(t, m.folder, "of-"+m.name, 1e6, uint64(i))
	}

	c := form(t, linux, pc)
	arm.start(t, "--join", strings.TrimSpace(w.types(t, "ollamamax token create --api "+pc.url)))
	arm.up(t)
	c = append(c, arm)
	c.settled(t)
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
	if n := nodeOf(t, linux, "pc"); n.OS != "windows" || len(n.Accelerators) != 1 || !strings.Contains(n.Accelerators[0].Name, "RTX 4090") || n.Portable {
		t.Errorf("the PC tells %+v", n.Machine)
	}
	if n := nodeOf(t, linux, "arm"); n.Arch != "arm64" {
		t.Errorf("the arm64 machine tells %+v", n.Machine)
	}
	// Wine turns an access list into a mode.
	if info, err := os.Stat(filepath.Join(pc.dataDir, "identity.key")); err != nil {
		t.Error(err)
	} else if info.Mode()&0o007 != 0 {
		t.Errorf("others can read the key of the PC: %v", info.Mode())
	}

	for _, m := range []*member{pc, arm} {
		id := nodeOf(t, linux, m.name).ID
		m.kill()
		m.start(t)
		m.up(t)
		if c.settled(t); nodeOf(t, m, m.name).ID != id {
			t.Errorf("%s is another node after its restart", m.name)
		}
	}
	eachAsksEach()

	for _, from := range c {
		model := "of-" + from.name
		w.types(t, "ollamamax place "+model+" --replicas 3 --api "+pc.url)
		eventually(t, "all have the same copy of "+model, func() bool {
			held := heldBy(t, linux, model)
			return len(held) == 3 && held["pc"] == held["linux"] && held["arm"] == held["linux"]
		})
	}
}
