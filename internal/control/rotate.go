package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// rotateKey replaces a key. The new one is created first, so that no failure leaves the user without a key.
func (c *Control) rotateKey(r *http.Request) (int, any, error) {
	var request api.Rotation
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	graceEnd, badGrace := c.timeAfter("grace", request.Grace)
	expiry, badExpiry := c.timeAfter("expires", request.Expires)
	if err := cmp.Or(badGrace, badExpiry); err != nil {
		return 0, nil, err
	}
	if !c.replacing.TryLock() {
		return 0, nil, &api.Error{Code: api.CodeConflict, Message: "an API key is being changed", Hint: "try again in a moment"}
	}
	defer c.replacing.Unlock()
	old, err := c.keyToRotate(r.Context(), r.PathValue("id"))
	if err != nil {
		return 0, nil, err
	}
	if !old.ExpiresAt.IsZero() && old.ExpiresAt.Before(graceEnd) {
		graceEnd = old.ExpiresAt
	}
	secret := cluster.NewSecret()
	models, barred := cluster.SplitBar(old.Models)
	k := old
	k.ID, k.CreatedAt = "", time.Time{}
	k.Hash, k.ExpiresAt = cluster.HashSecret(secret), cmp.Or(expiry, old.ExpiresAt)
	k.Models = cluster.JoinBar(models, barred || cluster.CallerOf(r.Context()).NoFallback)
	if err := c.apply(r, cluster.Command{CreateKey: &cluster.CreateKey{Key: k}}); err != nil {
		return 0, nil, err
	}
	k.ID, k.CreatedAt = cluster.KeyID(k.Hash), c.deps.Now()
	rotated := api.Rotated{Key: keyForAPI(k)}
	rotated.Key.Key = secret

	err = c.retire(r.Context(), old, graceEnd)
	_, listed := c.deps.State().Keys[k.ID]
	switch {
	case err == nil && !listed && !graceEnd.IsZero(): // another admin has removed the user, and retire has brought the old key back
		return 0, nil, cmp.Or(c.retire(r.Context(), old, time.Time{}), cluster.ErrKeyUnknown)
	case errors.Is(err, cluster.ErrKeyUnknown): // another admin has revoked or rotated it meanwhile
		return 0, nil, errors.Join(err, c.retire(r.Context(), k, time.Time{}))
	case err != nil: // the old key may be gone, so the caller must get the new one
		rotated.Warning = fmt.Sprintf("The old key %s may still be valid (%v). If it is still listed, revoke it.", old.ID, err)
	case !graceEnd.IsZero():
		rotated.OldExpiresAt = &graceEnd
	}
	cluster.Note(r.Context(), "rotate API key "+old.ID+" of "+k.User+" to "+k.ID)
	return http.StatusCreated, rotated, nil
}

// timeAfter returns the time at which a field's duration ends, or the zero time for "".
func (c *Control) timeAfter(field, duration string) (time.Time, error) {
	if duration == "" {
		return time.Time{}, nil
	}
	const hint = "give a duration such as 90d"
	d, err := cluster.ParseDuration(duration)
	if err != nil {
		return time.Time{}, badRequest(field+": "+err.Error(), hint)
	}
	if d <= 0 || d > maxKeyTTL {
		return time.Time{}, badRequest(fmt.Sprintf("%s is %q", field, duration), hint)
	}
	return c.deps.Now().Add(d).UTC(), nil
}

// keyToRotate returns a key with its latest rights. Its errors do not repeat the id, which may be a secret given by mistake.
func (c *Control) keyToRotate(ctx context.Context, id string) (cluster.Key, error) {
	c.deps.WakeVoters(ctx)
	if err := c.deps.CatchUp(ctx); err != nil {
		return cluster.Key{}, err
	}
	k, err := c.deps.State().Key(id, c.deps.Now())
	switch {
	case errors.Is(err, cluster.ErrKeyExpired):
		return k, badRequest(err.Error(), "create a new key with `ollamamax key create NAME`")
	case err != nil:
		return k, &api.Error{Code: api.CodeNotFound, Message: "there is no such API key", Hint: "`ollamamax key list` shows the ids"}
	case k.Kind != cluster.SecretKey:
		return k, badRequest("invitations and public keys cannot be rotated", "add a new one, and revoke this one")
	}
	return k, nil
}

// retire revokes a key, or makes it expire at a time that is not zero. No command changes an expiry, so the key is then revoked and
// created again, as in replaceKeys.
func (c *Control) retire(ctx context.Context, k cluster.Key, at time.Time) error {
	revoke := cluster.Command{At: c.deps.Now(), RevokeKeys: &cluster.RevokeKeys{ID: k.ID}}
	if at.IsZero() {
		return c.deps.Apply(ctx, revoke)
	}
	created := k.CreatedAt
	k.ID, k.CreatedAt, k.ExpiresAt = "", time.Time{}, at
	return c.deps.ApplyBoth(ctx, revoke, cluster.Command{At: created, CreateKey: &cluster.CreateKey{Key: k}})
}
