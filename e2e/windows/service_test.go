//go:build linux

package windows

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

const (
	serviceFolder  = `C:\Program Files\OllamaMax`
	serviceProgram = serviceFolder + `\ollamamax.exe`
	serviceConfig  = `C:\ProgramData\OllamaMax\config.yaml`
	serviceKey     = `HKLM\System\CurrentControlSet\Services\ollamamax`
	systemsKey     = `HKLM\System\CurrentControlSet\Control\Session Manager\Environment`
)

func TestAServiceOfThePreviousReleaseUpgradesAndKeepsItsData(t *testing.T) {
	pc := newPC(t)
	if _, err := os.Stat(part("ollamamax-0.11.0.exe")); err != nil {
		testenv.Missing(t, "release 0.11.0", "run `git fetch --unshallow`")
	}
	nas := newNAS(t, pc)
	pc.startOllama(t)
	nas.create(t, "story", enginePart("sentence.gguf"))

	const old = downloads + `\old\ollamamax.exe`
	pc.copyIn(t, old, part("ollamamax-0.11.0.exe"))
	pc.runAsAdmin(t, old, "install", "--join", nas.token(t)).succeeded(t)
	before := nas.awaitReady(t, pcName)
	if !strings.HasPrefix(before.Version, "0.11.0") {
		t.Fatalf("the service has the version %s, want 0.11.0", before.Version)
	}

	pc.write(t, serviceConfig, pc.read(t, serviceConfig)+"\nmodels: {disk_reserve_bytes: 2000000000}\n")
	pc.run(t, serviceProgram, "place", "story", "--replicas", "2").succeeded(t)
	pc.awaitReplicas(t, "story", pcName, "nas")
	pc.run(t, serviceProgram, "key", "create", "editor").succeeded(t)
	settings := pc.read(t, serviceConfig)

	// Without an administrator, the new release must leave the service alone, and must not install a second node.
	pc.ollamamax(t, "install").failed(t, "administrator")
	pc.runAsAdmin(t, downloaded, "install").succeeded(t)

	// The Linux node is off, so all that the PC knows after the reboot comes from its own disk.
	eventually(t, "the service has the new version", func() bool { return nas.viewOf(pcName).Version != before.Version })
	nas.powerOff()
	pc.reboot(t)
	after := pc.awaitReady(t, pcName)
	if after.ID != before.ID || after.Version == before.Version || after.PerUser {
		t.Errorf("got node %s of version %s (per user: %t), want the service %s in the new version", after.ID, after.Version, after.PerUser, before.ID)
	}
	if got := pc.read(t, serviceConfig); got != settings || after.DiskReserve != 2e9 {
		t.Errorf("got the settings %q and the disk reserve %v, want %q", got, after.DiskReserve, settings)
	}
	pc.ollamamax(t, "key", "list").succeeded(t, "editor")
	eventually(t, "the PC serves its replica", func() bool { return pc.generate(nodeURL, "story").node == pcName })

	nas.powerOn(t)
	if again := nas.awaitReady(t, pcName); again.ID != before.ID {
		t.Errorf("the Linux node knows the PC as %s, want %s", again.ID, before.ID)
	}
	if pc.exists(profile + `\.ollamamax`) {
		t.Error("the upgrade has created a data directory for the user")
	}
}

func TestAnAdministratorInstallsTheServiceGivesItThePortAndRemovesIt(t *testing.T) {
	pc := newPC(t)
	nas := newNAS(t, pc)
	pc.startOllama(t)
	pc.create(t, ollamaURL, "mine", enginePart("embed.gguf"))
	nas.create(t, "story", enginePart("sentence.gguf"))

	pc.runAsAdmin(t, downloaded, "install", "--join", nas.token(t)).succeeded(t)
	pc.awaitReplicas(t, "story", "nas")
	wantAnswerFrom(t, "nas", pc.generate(nodeURL, "story"))
	if account := pc.registry(t, serviceKey)["ObjectName"]; account != `NT SERVICE\ollamamax` {
		t.Errorf("the service runs as %q, want its own account", account)
	}
	if len(pc.firewallRules(t)) == 0 || len(pc.calls(t, "icacls")) == 0 {
		t.Errorf("got the firewall rules %v and the calls of icacls %q, want both", pc.firewallRules(t), pc.calls(t, "icacls"))
	}
	pc.run(t, "cmd", "/c", "ollamamax status").succeeded(t, pcName, "nas")

	// The user moves Ollama as the manual says. A reboot stands for quitting and starting its app.
	pc.run(t, "reg", "add", `HKCU\Environment`, "/v", "OLLAMA_HOST", "/d", "localhost:11433").succeeded(t)
	pc.reboot(t)
	pc.await(t, "http://127.0.0.1:11433/api/tags")
	pc.runAsAdmin(t, serviceProgram, "install", "--take-port").succeeded(t)
	eventually(t, "port 11434 has the Linux node's model", func() bool { return pc.generate(ollamaURL, "story").node == "nas" })
	pc.ollama(t, ollamaURL, "run", "story", "Hello").succeeded(t)
	pc.run(t, ollamaExe, "list").succeeded(t, "story", "mine")

	pc.runAsAdmin(t, downloaded, "uninstall", "--force").succeeded(t, "OLLAMA_HOST")
	eventually(t, "the service and its program are gone", func() bool { return pc.registry(t, serviceKey) == nil && !pc.exists(serviceProgram) })
	eventually(t, "the PC has left the cluster", func() bool { return nas.viewOf(pcName).ID == "" })
	if path := pc.registry(t, systemsKey); strings.Contains(path["PATH"]+path["Path"], "OllamaMax") || len(pc.firewallRules(t)) > 0 {
		t.Errorf("got the environment %v and the firewall rules %v, want nothing of ours", path, pc.firewallRules(t))
	}
	if got := pc.get(ollamaURL); got.status == http.StatusOK || !pc.lists("http://127.0.0.1:11433", "mine") {
		t.Errorf("port 11434 responds with %+v, want it free and Ollama with its model on port 11433", got)
	}
}
