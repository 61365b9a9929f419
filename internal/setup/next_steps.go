package setup

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/doctor"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/netx"
	"github.com/ollamamax/ollamamax/internal/service"
)

// MembershipText reports the result of --join. The cluster may have given the node another name, if its own was taken.
func MembershipText(status api.Status, joined bool) string {
	what := "has joined the cluster"
	if !joined {
		what = "was already a member of the cluster"
	}

	note := ""
	for _, n := range status.Nodes {
		if n.ID == status.Self {
			what += " as " + n.Name
			note = TakenNameNote(n, status.Nodes)
		}
	}
	return fmt.Sprintf("This node %s.\n%s", what, note)
}

// printNextSteps says what the user can do next with the service at apiURL. The text is kept short enough for a screen of 24 lines.
func (in *installation) printNextSteps(ctx context.Context, status api.Status, apiURL string) {
	self := SelfIn(status)
	taken, _ := in.Ollama.TakenPort()
	ollamaListen := cmp.Or(taken.Listen, in.cfg.API.TakePort)
	servesOllamaPort := ollamaListen != ""

	example := OllamaListExample(in.System, "ollamamax", apiURL, NeedsKeys(in.cfg))
	if servesOllamaPort {
		example = "ollama list"
	}
	starts := "at boot"
	if in.service.IsPerUser() {
		starts = "when you log in"
	}
	in.Say(`OllamaMax is running and will start %s.

  Use it            %s
  Open the web UI   ollamamax ui
  Add a node        ollamamax token create
  Troubleshoot      ollamamax doctor
  Configuration     %s

`, starts, example, in.service.Config)

	if in.System == "windows" {
		in.Say("Open a new PowerShell window to use these commands.\n")
	}
	in.Say("%s", in.service.Limits(in.Account))
	hostNote := in.commands.EngineNote(in.cfg)
	engineNote := doctor.DescribeTarget(self.Main()).Note()
	for _, note := range []string{hostNote, engineNote, in.foreignOllamaNote(ctx, self)} {
		if note != "" && in.moveBack == "" {
			in.Say("%s.\n", note)
		}
	}

	if servesOllamaPort {
		in.Say("Ollama's clients at %s now use the cluster, without API keys.\n", ollamaListen)
	} else if UsesOllamaAt(in.cfg, netx.UsualOllama) && in.portAction != returnPort {
		in.Say("To serve Ollama's clients unchanged, run %s.\n", in.AsAdministrator("ollamamax install --take-port"))
	}

	// The app is moved only if no other machine can reach it.
	if in.cfg.API.TakePort == netx.UsualOllama && !in.hasMovedApp(ctx) {
		in.Say("If other machines or containers have used this Ollama, repeat this with --take-port=0.0.0.0.\n")
	}

	if in.request.Settings.Node.AlwaysOn != "" && self.IsSetAlwaysOn() {
		in.Say("This node is always on. New nodes without --always-on can sleep without raising an alert.\n")
	}
	if addr, exposed := self.OnNetwork(); exposed {
		in.Say("This node is exposed on the network: other devices connect to %s%s.\n", cluster.Scheme(self.APITLS), addr)
	}
	if in.cfg.LoopbackOnly() {
		in.Say("To invite other devices, first run %s.\n", in.AsAdministrator("ollamamax install --listen :11435"))
	}
	if NeedsKeys(in.cfg) {
		in.Say("Every client of port %s needs an API key from `ollamamax key create NAME`.\n", APIPort(in.cfg))
	}
}

// foreignOllamaNote says if a per-user node has found an Ollama on this PC that is not its user's, and otherwise returns "".
func (h Host) foreignOllamaNote(ctx context.Context, self *cluster.Node) string {
	e := self.Engine
	isReadyOllama := e != nil && e.Condition == cluster.EngineReady && e.Can().Stores
	if !self.PerUser || !isReadyOllama || e.Site.IsRemote() {
		return ""
	}

	engines, isSupervised, err := h.Ollama.Engines(ctx)
	isOwn := func(e slotfolder.Engine) bool {
		return e.Program == "ollama" && strings.EqualFold(e.User.Name, h.Account.Name)
	}
	if err != nil || isSupervised || slices.ContainsFunc(engines, isOwn) {
		return ""
	}
	return "The Ollama at " + e.Site.Address() + " does not run under your account: it may be another user's, or run in WSL or Docker.\n" +
		"This node sends it requests and models, but cannot read its slots or keep its KV cache. If it is another user's, have them quit it"
}

// OllamaListExample returns a shell command that points the terminal's ollama command at a node, and lists the models.
// With withKey, it also runs program to create an API key, which the node accepts in the path of the URL.
func OllamaListExample(system, program, apiURL string, withKey bool) string {
	if withKey {
		apiURL += "/key/$(" + program + " key create ollama --role operator)"
	}
	if system == "windows" {
		return `$env:OLLAMA_HOST = "` + apiURL + `"; ollama list`
	}
	return `export OLLAMA_HOST="` + apiURL + `"; ollama list`
}

// installersRoles returns the users whose keys install offers, with their roles: that of OllamaListExample, and that of inviteInstaller.
func installersRoles(who service.InstallingUser) map[string]cluster.UserRole {
	return map[string]cluster.UserRole{"ollama": cluster.RoleOperator, cluster.SimilarName(who.Name, "admin"): cluster.RoleAdministrator}
}

// inviteInstaller gives the user at the terminal an invitation, if nobody has a key yet.
func (j *job) inviteInstaller(ctx context.Context, c *api.Client) error {
	var users api.Users
	if err := c.Get(ctx, "/api/v1/users", &users); err != nil {
		return err
	}
	if slices.ContainsFunc(users.Users, func(u api.User) bool { return u.Keys > 0 || u.Invited }) {
		return nil
	}

	request := api.InvitationRequest{User: cluster.SimilarName(j.Account.Name, "admin"), Role: string(cluster.RoleAdministrator)}
	var invitation api.Invitation
	if err := c.Call(ctx, http.MethodPost, "/api/v1/invitations", request, &invitation); err != nil {
		return err
	}
	j.Say("\nThis invitation signs you in to the web UI as an admin. It works once:\n%s\n", invitation.Link)
	return nil
}

// TakenNameNote returns a line for a node that did not get its name because another one has it, and otherwise "".
func TakenNameNote(n *cluster.Node, nodes []*cluster.Node) string {
	other := doctor.Namesake(n, nodes)
	if other == nil {
		return ""
	}
	return "Another node is already named " + other.Name + ". " + cluster.NameRemedy(n.Name, other.Name) + ".\n"
}
