package setup

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/service"
)

// join makes the installed node join the cluster of the request's token.
func (in *installation) join(ctx context.Context, c *api.Client) (joined bool, err error) {
	return Joiner{Host: in.Host, User: in.User, Commands: in.commands, BackupFolder: filepath.Dir(in.service.Config)}.
		Join(ctx, c, in.request.JoinToken)
}

// Joiner makes a node join another cluster, if the user agrees to what its own cluster loses. That is the only question of an upgrade.
type Joiner struct {
	Host
	User
	Commands     Commands
	BackupFolder string // gets a backup if nobody can be asked
}

// Join makes the node behind c join the token's cluster, and returns false if it is a member already.
func (j Joiner) Join(ctx context.Context, c *api.Client, token string) (joined bool, err error) {
	t, err := cluster.ParseToken(token)
	if err != nil {
		return false, err
	}
	var status api.Status
	if err := c.Get(ctx, "/api/v1/cluster/status", &status); err != nil {
		return false, err
	}

	if status.ClusterID == t.ClusterID {
		if len(status.Nodes) > 1 {
			return false, nil
		}
		// A single node may be a copy of the one that has created the token, which only the node can tell.
		_, err := c.Do(ctx, http.MethodPost, "/api/v1/cluster/join", api.JoinRequest{Token: token})
		return false, err
	}

	// A node with other members loses nothing here, because it refuses to join.
	var lost joinLosses
	if len(status.Nodes) == 1 {
		if lost, err = j.findLosses(ctx, c); err != nil {
			return false, err
		}
		if status.Nodes[0].State != cluster.Active {
			lost.settings = append(lost.settings, "the drain of this node, which would get requests again")
		}
	}
	if err := j.obtainConsent(ctx, c, lost); err != nil {
		return false, err
	}

	// The node discards the keys only after the other cluster has admitted it.
	if _, err := c.Do(ctx, http.MethodPost, "/api/v1/cluster/join", api.JoinRequest{Token: token, DiscardKeys: lost.keyIDs}); err != nil {
		return false, withMacRemedy(ctx, j.System, j.Network, t, err)
	}
	if len(lost.keyIDs) > 0 {
		j.Say("This node's earlier API keys no longer work. Create new ones with `ollamamax key create NAME`.\n")
	}
	return true, nil
}

// JoinFailure explains why the installed service has not joined. On macOS it also mentions the Local Network permission, unless the cause
// is known.
func JoinFailure(system string, err error) error {
	err = fmt.Errorf("OllamaMax is installed and running, but could not join that cluster: %w", err)
	_, hasRemedy := errors.AsType[macBlockError](err)
	if system == "darwin" && isUnexplained(err) && !hasRemedy {
		return fmt.Errorf("%w. If none of that applies, %s", err, cluster.LocalNetworkHint)
	}
	return err
}

// obtainConsent returns an error unless the user agrees to the losses, or nobody can be asked and they need no consent.
func (j Joiner) obtainConsent(ctx context.Context, c *api.Client, lost joinLosses) error {
	all := slices.Concat(lost.installers, lost.usersKeys, lost.settings)
	if len(all) == 0 {
		return nil
	}
	if !j.CanAnswer() {
		return j.prepareUnattended(ctx, c, lost)
	}

	explanation := "This node has been a cluster of its own. It keeps its models and its configuration file, but joining discards:" +
		indentedLines(all)
	if !j.Agrees(ctx, explanation, "Discard them and join?") {
		return errors.New("the answer was no, so this node keeps its API keys and settings")
	}
	return nil
}

// prepareUnattended refuses to discard users' API keys, because no backup has them. It saves the settings in a backup.
func (j Joiner) prepareUnattended(ctx context.Context, c *api.Client, lost joinLosses) error {
	if len(lost.usersKeys) > 0 {
		return fmt.Errorf("joining would discard:%s\nTo agree to that, repeat this command at a terminal. Or remove them first",
			indentedLines(lost.usersKeys))
	}
	if len(lost.settings) == 0 {
		return nil
	}

	file, err := j.Commands.BackUp(ctx, c, j.BackupFolder)
	if err != nil {
		return fmt.Errorf("back up this node's settings in %s: %w\nNothing was discarded. Fix that and repeat this command, "+
			"or repeat it at a terminal to join without a backup", j.BackupFolder, err)
	}

	restore := j.AsAdministrator("ollamamax restore " + cluster.Quote(j.System, file) + " --force")
	j.Say("Joining discards:%s\nA backup is in %s. It has neither a drain nor the webhook's URL.\n"+
		"To apply it to the whole new cluster, run %s.\n", indentedLines(lost.settings), file, restore)
	return nil
}

// indentedLines begins each line with a line break.
func indentedLines(lines []string) (text string) {
	for _, line := range lines {
		text += "\n  " + plaintext.Line(line)
	}
	return text
}

// joinLosses describes what the only node of a cluster loses by joining another one.
type joinLosses struct {
	installers []string // the keys that install has offered
	usersKeys  []string // all other keys
	settings   []string // also placements, a drain, and users without a key
	keyIDs     []string // of all valid keys
}

// findLosses lists the API keys, users, settings and placements of a node's cluster.
func (j Joiner) findLosses(ctx context.Context, c *api.Client) (lost joinLosses, err error) {
	var keys api.Keys
	var users api.Users
	var settings api.ClusterConfig
	var models api.Models
	for path, response := range map[string]any{
		"/api/v1/keys": &keys, "/api/v1/users": &users, "/api/v1/cluster/config": &settings, "/api/v1/models": &models,
	} {
		if err := c.Get(ctx, path, response); err != nil {
			return lost, err
		}
	}

	for _, k := range keys.Keys {
		lost.addKey(k, j.Account)
	}
	for _, u := range users.Users {
		if u.Keys == 0 && !u.Invited {
			lost.settings = append(lost.settings, "the user "+u.Name+", who was restored from a backup")
		}
	}
	for _, s := range settings.Values {
		lost.settings = append(lost.settings, "the setting "+s.Name+": "+s.Value)
	}
	for _, m := range models.Models {
		if isPlacedByHand(m.Desired) {
			lost.settings = append(lost.settings, "the placement of "+m.Name+": "+j.Commands.PlacementText(m.Desired))
		}
	}
	return lost, nil
}

func (l *joinLosses) addKey(k api.Key, installer service.InstallingUser) {
	if k.ExpiresAt != nil && !time.Now().Before(*k.ExpiresAt) {
		return
	}
	l.keyIDs = append(l.keyIDs, k.ID)

	text := fmt.Sprintf("the API key %s of %s", k.ID, k.User)
	if k.Kind == cluster.Invitation {
		text = "the invitation of " + k.User
	}

	// The keys of install have no restrictions, so a user has made or changed a key that has one.
	isRestricted := len(k.Models)+len(k.Limits) > 0 || k.NoFallback || k.Priority != ""
	if installersRoles(installer)[k.User] == k.Role && !isRestricted {
		l.installers = append(l.installers, text)
	} else {
		l.usersKeys = append(l.usersKeys, text)
	}
}

// isPlacedByHand reports whether a model's placement says more than a plain pull does.
func isPlacedByHand(d *api.Desired) bool {
	if d == nil {
		return false
	}

	hasMoreReplicas := d.Replicas == cluster.EveryNode || d.Replicas > config.Default().Models.Replicas
	isRestricted := len(d.Nodes)+len(d.Also)+len(d.Labels) > 0
	staysReady := d.Pin || d.Preload || d.Split
	return hasMoreReplicas || isRestricted || staysReady
}
