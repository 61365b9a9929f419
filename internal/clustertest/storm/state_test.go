package storm_test

import (
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// checkAgreedChanges requires that every node has every acknowledged change, and that the replicas follow.
func (o *operator) checkAgreedChanges() {
	if err := eventually(10*time.Second, o.keysAgree); err != nil {
		o.t.Errorf("after the storm: %v", err)
	}
	err := eventually(3*time.Minute, func() error {
		var errs []error
		for name, record := range o.placed {
			errs = append(errs, o.modelConverged(name, record))
		}
		return errors.Join(errs...)
	})
	if err != nil {
		o.t.Errorf("three minutes after the storm: %v", err)
	}
}

func (o *operator) keysAgree() error {
	var first api.Keys
	for i, m := range o.inCluster() {
		var list api.Keys
		if err := o.operate(m.index, http.MethodGet, "/api/v1/keys", nil, &list); err != nil {
			return err
		}
		if i == 0 {
			first = list
		}
		if !reflect.DeepEqual(list, first) {
			return fmt.Errorf("%s has the keys\n%+v, and another node\n%+v", m.name, list, first)
		}
	}
	for _, k := range o.keys {
		if err := k.isIn(first.Keys); err != nil {
			return err
		}
	}
	return nil
}

// isIn returns nil if a list has the key as the operator has left it.
func (k *keyRecord) isIn(list []api.Key) error {
	listed := slices.DeleteFunc(slices.Clone(list), func(other api.Key) bool { return other.User != k.User })
	switch {
	case len(listed) > 1:
		return fmt.Errorf("one request has created the keys %+v", listed)
	case k.inDoubt && (k.revoked || k.ID == ""):
	case k.revoked && len(listed) > 0:
		return fmt.Errorf("the revoked key of %s is back", k.User)
	case k.revoked:
	case len(listed) == 0:
		return fmt.Errorf("the key of %s is lost", k.User)
	case !k.inDoubt && !slices.Equal(listed[0].Models, k.Models):
		return fmt.Errorf("the key of %s allows %v, and not %v", k.User, listed[0].Models, k.Models)
	}
	return nil
}

// modelConverged returns nil if all nodes have the model's acknowledged placement, and the Ollamas have its replicas.
func (o *operator) modelConverged(name string, record *modelRecord) error {
	desired, err := o.desiredReplicas(name)
	if err != nil {
		return err
	}
	if !record.inDoubt && desired != record.replicas {
		return fmt.Errorf("the cluster wants %v replicas of %s, and not %v", desired, name, record.replicas)
	}
	var ollamas, holders, managed int
	for _, m := range o.inCluster() {
		if m.folder == "" {
			continue
		}
		ollamas++
		if !m.holds(name) {
			continue
		}
		holders++
		if !slices.Contains(m.ownModels(), name) && !slices.Contains(record.pulledOn, m.index) {
			managed++
		}
	}
	replicas := min(desired.Of(ollamas), ollamas)
	if holders < replicas || managed > replicas {
		return fmt.Errorf("%s has %d replicas, %d of them managed, and the cluster wants %v", name, holders, managed, desired)
	}
	return nil
}

// desiredReplicas returns how many replicas of a model all nodes want: 0 if it was deleted, or never placed.
func (o *operator) desiredReplicas(name string) (desired cluster.Replicas, err error) {
	for i, m := range o.inCluster() {
		var list api.Models
		if err := o.operate(m.index, http.MethodGet, "/api/v1/models", nil, &list); err != nil {
			return 0, err
		}
		var wants cluster.Replicas
		for _, model := range list.Models {
			if model.Name == cluster.CanonicalModel(name) && model.Desired != nil {
				wants = model.Desired.Replicas
			}
		}
		if i > 0 && wants != desired {
			return 0, fmt.Errorf("%s wants %v replicas of %s, and another node %v", m.name, wants, name, desired)
		}
		desired = wants
	}
	return desired, nil
}

// checkUsersModels requires that each Ollama still has the models that its user has added, also on a removed node.
func (s *storm) checkUsersModels() {
	for _, m := range s.members {
		for _, name := range m.ownModels() {
			if m.folder != "" && !m.holds(name) {
				s.t.Errorf("%s has lost its user's model %s", m.name, name)
			}
		}
	}
}

// holds asks the node's Ollama whether it has a model.
func (m *member) holds(name string) bool {
	tags := askDirectly(m.Engine, http.MethodGet, "/api/tags", "").Body.String()
	return gjson.Get(tags, fmt.Sprintf(`models.#(name=="%s:latest")`, name)).Exists()
}
