package settings

import (
	"fmt"
	"maps"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/config"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

// ChangeOwnerValue stores a value of the machine's owner, and puts it into effect. A nil value restores the default.
// The caller must have checked that the owner is asking.
func (s *Settings) ChangeOwnerValue(path string, value *string) error {
	s.reloading.Lock()
	defer s.reloading.Unlock()

	next := map[string]string{}
	maps.Copy(next, s.owner)
	delete(next, path)
	if value != nil {
		next[path] = *value
	}
	if err := s.checkOwnerChange(path, value); err != nil {
		return err
	}

	if err := atomicfile.WriteJSON(s.deps.OwnerFile, next); err != nil {
		return fmt.Errorf("save the setting: %w", err)
	}
	s.owner = next
	s.update("applied the owner's settings")
	return nil
}

// checkOwnerChange returns an error if a change is invalid, or would have no effect. The caller holds s.reloading.
func (s *Settings) checkOwnerChange(path string, value *string) error {
	const hint = "`ollamamax config show` lists this node's settings"
	_, isStored := s.owner[path]
	source := s.local.Sources[path]

	switch {
	case !config.IsOwnerSetting(path):
		return &api.Error{Code: api.CodeBadRequest, Message: "this is not a setting of the machine's owner", Hint: hint}
	case value == nil && isStored:
		return nil
	case source != "":
		return &api.Error{Code: api.CodeConflict, Message: path + " is set by " + source, Hint: "change or remove it there"}
	case value == nil:
		return &api.Error{Code: api.CodeNotFound, Message: path + " is not set on this node", Hint: hint}
	}

	if err := config.CheckOwnerValue(path, *value); err != nil {
		return &api.Error{Code: api.CodeBadRequest, Message: err.Error(), Hint: hint}
	}
	return nil
}

// readOwnerValues reads the values that ChangeOwnerValue has stored.
func (s *Settings) readOwnerValues() {
	if err := atomicfile.ReadJSON(s.deps.OwnerFile, &s.owner); err != nil {
		s.deps.Log.Warn("cannot read the owner's values of models.manual, models.share and models.disk_reserve_bytes: "+
			"set them again with `ollamamax config set NAME VALUE`", "err", err)
	}
}
