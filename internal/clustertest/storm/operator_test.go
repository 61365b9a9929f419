package storm_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// pulledModels are in the registry. A user has also added the first one to a node.
var pulledModels = []string{"pulled-0", "pulled-1"}

// operator changes API keys and models through any node, while the faults rage. It remembers what the cluster has acknowledged.
// A change that fails may still take effect later, so its key or model is in doubt and is not changed again.
type operator struct {
	*storm
	random *rand.Rand
	keys   []*keyRecord
	placed map[string]*modelRecord
}

type keyRecord struct {
	api.Key
	revoked, inDoubt bool
}

type modelRecord struct {
	replicas cluster.Replicas // 0 while it is not pulled, or deleted
	pulledOn []int            // the entry nodes of its pulls, whose replicas are their users'
	inDoubt  bool
}

func (s *storm) startOperator() *operator {
	o := &operator{storm: s, random: rand.New(rand.NewPCG(s.plan.seed, 1)), placed: map[string]*modelRecord{}}
	if s.plan.files {
		o.placed[plainModel] = &modelRecord{}
		for _, name := range pulledModels {
			s.writeModel(s.registry.Dir, name)
			o.placed[name] = &modelRecord{}
		}
	}
	s.users.Go(func() {
		for s.rest(between(o.random, 0, 5*time.Second)) {
			o.change()
		}
	})
	return o
}

// change makes one change. It may fail only during a fault.
func (o *operator) change() {
	entry, life := o.entry(o.random.IntN(len(o.members)))
	if entry == nil {
		return
	}
	var what string
	send := func(method, path string, body, result any) error {
		what = fmt.Sprintf("%s %s on %s", method, path, entry.name)
		return manage(life, entry, method, path, body, result)
	}
	began := time.Now()
	var err error
	if o.plan.files && chance(o.random, 65) {
		err = o.changeModel(entry, send)
	} else {
		err = o.changeKey(send)
	}
	if what == "" {
		return
	}
	o.cluster.Logf("operator: %s since %s: %v", what, clock(began), err)
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case err == nil:
		o.reached["change: acknowledged"]++
	case len(o.periodsDuring(began, time.Now())) == 0 && !refusedDuringRemoval.Applies(isStillRemoving(err)):
		o.t.Errorf("without any fault, %s has failed at %s: %v", what, clock(time.Now()), err)
	default:
		o.reached["change: failed"]++
	}
}

type sender func(method, path string, body, result any) error

func (o *operator) changeKey(send sender) error {
	live := slices.DeleteFunc(slices.Clone(o.keys), func(k *keyRecord) bool { return k.revoked || k.inDoubt })
	if len(live) == 0 || chance(o.random, 35) {
		k := &keyRecord{User: fmt.Sprint("user", len(o.keys))}
		o.keys = append(o.keys, k)
		err := send(http.MethodPost, "/api/v1/keys", api.KeyRequest{User: k.User}, &k.Key)
		k.inDoubt = err != nil
		return err
	}
	k := oneOf(o.random, live...)
	var err error
	if chance(o.random, 40) {
		k.revoked = true
		err = send(http.MethodDelete, "/api/v1/keys/"+k.ID, nil, nil)
	} else {
		k.Models = []string{fmt.Sprint("model-", o.random.Uint32())}
		err = send(http.MethodPatch, "/api/v1/keys/"+k.ID, api.Rights{Models: &k.Models}, nil)
	}
	k.inDoubt = err != nil
	return err
}

func (o *operator) changeModel(entry *member, send sender) (err error) {
	name := oneOf(o.random, pulledModels[0], pulledModels[0], pulledModels[1], plainModel)
	m, path := o.placed[name], "/api/v1/models/"+name
	replicas := oneOf(o.random, 1, 1, 2, cluster.EveryNode)
	before := *m
	isUsers := slices.Contains(entry.ownModels(), name) // a deletion would take the entry node's replica, whoever added it
	switch {
	case m.inDoubt:
		return nil
	case m.replicas == 0 && name != plainModel:
		m.replicas, m.pulledOn = replicas, append(m.pulledOn, entry.index)
		err = send(http.MethodPost, path+"/download", api.Download{Replicas: &replicas, Insecure: true}, nil)
	case isUsers || name == plainModel || chance(o.random, 60):
		m.replicas = replicas
		err = send(http.MethodPut, path+"/placement", api.Placement{Replicas: &replicas}, nil)
	default:
		m.replicas = 0
		err = send(http.MethodDelete, path, nil, nil)
	}

	switch {
	case hasCode(err, "theirs"): // only users' replicas exist, so the refusal is right
		*m = before
		return nil
	case isStillRemoving(err):
		*m = before
	default:
		m.inDoubt = err != nil
	}
	return err
}

func isStillRemoving(err error) bool {
	return err != nil && strings.Contains(err.Error(), "is currently removing the model")
}

// operate sends a request of the management API to the first node from a number on that runs.
func (s *storm) operate(from int, method, path string, body, result any) error {
	entry, life := s.entry(from)
	if entry == nil {
		return errors.New("no node runs")
	}
	return manage(life, entry, method, path, body, result)
}

// hasCode tells whether the management API has refused a request with an error code.
func hasCode(err error, code string) bool {
	refusal, refused := errors.AsType[*api.Error](err)
	return refused && refusal.Code == code
}

func manage(ctx context.Context, entry *member, method, path string, body, result any) error {
	if result != nil {
		return entry.API().Exact().Call(ctx, method, path, body, result)
	}
	_, err := entry.API().Exact().Do(ctx, method, path, body)
	return err
}
