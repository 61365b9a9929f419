package e2e

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// addCreatedModels creates two originals on tower: "signed" with an API key, and "unsigned" as through `connect` without one.
func (r *room) addCreatedModels(facts *storedFacts) {
	facts.CreatorKey = firstWord(r.at("studio", "key create --name author --role operator"))
	r.until("tower knows the key", func() bool {
		_, err := r.try(roomCommand("tower", "nodes --token "+facts.CreatorKey)...)
		return err == nil
	})

	r.createOnTower("signed", "Authorization: Bearer "+facts.CreatorKey)
	r.createOnTower("unsigned", cluster.UnaddressedHeader+": 1")
}

func (r *room) createOnTower(model, header string) {
	r.must("curl", "-sf", "http://"+roomAPI("tower")+"/api/copy", "-H", header, "-d", `{"source":"personal","destination":"`+model+`"}`)
	r.at("tower", "place "+model+" --nodes tower")
	r.until("tower has the only replica of "+model+", and has recorded its creator", func() bool {
		holders := r.shows("studio", "models", `models.#(name=="`+model+`:latest").replicas.#.node|@ugly`)
		creator := r.towersRecords("originals.json").Get(`#(model=="` + model + `:latest").creator.key`)
		return holders.Raw == `["tower"]` && creator.Exists()
	})
}

// towersRecords returns the content of a file in tower's spool, or nothing if there is no such file.
func (r *room) towersRecords(name string) gjson.Result {
	text, _ := os.ReadFile(filepath.Join(r.dir, "tower", "spool", name))
	return gjson.ParseBytes(text)
}

// checkOriginRecords loads tower's records of its originals and pulls, and compares them with the files. The node must not be running.
func (r *room) checkOriginRecords() {
	r.t.Helper()
	originals := r.towersRecords("originals.json").Array()
	pulls := r.towersRecords("pulled.json").Map()
	if len(originals) == 0 || len(pulls) == 0 {
		r.t.Fatalf("got records of %d originals and %d pulls, want some of each", len(originals), len(pulls))
	}

	deps := owner.Deps{Log: slog.New(slog.DiscardHandler), Dir: filepath.Join(r.dir, "tower", "spool")}
	owners, err := owner.Open(deps, func(owner.Replica) bool { return true })
	if err != nil {
		r.t.Fatal(err)
	}
	for _, then := range originals {
		model := cluster.CanonicalModel(then.Get("model").Str)
		entry, _ := owners.Get(model)
		now, err := json.Marshal(entry)
		if err != nil {
			r.t.Fatal(err)
		}
		for _, lost := range lacking("", then, gjson.ParseBytes(now)) {
			r.t.Errorf("the record of the original %s: %s", model, lost)
		}
	}

	pulled := owner.OpenPulled(deps.Log, deps.Dir)
	for model, digest := range pulls {
		if !pulled.Has(model, digest.Str) {
			r.t.Errorf("got no record of the pull of %s, want that of %.12s", model, digest.Str)
		}
	}
}

// checkCreator deletes tower's created models through studio, with the API key that has created one of them. Only that one must go.
func (r *room) checkCreator(key string) {
	r.t.Helper()
	_, _ = r.try(roomCommand("studio", "rm unsigned --token "+key)...) // may be refused
	r.at("studio", "rm signed --token "+key)

	r.until("the model that its creator has deleted is gone", func() bool { return !r.holds("tower", "signed") })
	if !r.holds("tower", "unsigned") {
		r.t.Error("got tower without the original that somebody else has created, want it kept")
	}
}
