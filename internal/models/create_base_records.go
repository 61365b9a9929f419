package models

import (
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

const basesFile = "bases.json"

// baseRecord tells a borrowed base from a model that a user has given the same name since.
type baseRecord struct {
	Name     string    `json:"name"`
	Digest   string    `json:"digest"`
	Modified time.Time `json:"modified"` // as the engine lists it
	NamedAt  time.Time `json:"named_at"`

	isFromThisRun bool
}

// isRelinked reports whether the engine's folder shows that the name has been assigned again. Ollama 0.40 then lists the same time as before.
func (r baseRecord) isRelinked(dir string) bool {
	name, err := manifest.ParseName(r.Name)
	return err == nil && dir != "" && folder.Linked(dir, name).After(r.NamedAt)
}

// baseRecords keeps the borrowed bases in a file, so that the node can delete them after a crash. A base without a record stays.
type baseRecords struct {
	log  *slog.Logger
	file string

	mu      sync.Mutex
	records map[string]baseRecord // by canonical name; never changed in place
}

func (b *baseRecords) load(log *slog.Logger, file string) {
	b.log = log
	b.file = file
	if err := atomicfile.ReadJSON(file, &b.records); err != nil {
		b.records = nil
		log.Warn("cannot read which models were copied here only for a create; they stay until a user deletes them", "err", err)
	}
}

// all returns a snapshot of the records. The caller must not modify it.
func (b *baseRecords) all() map[string]baseRecord {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.records
}

// set stores a record, or deletes it if record is nil.
func (b *baseRecords) set(key string, record *baseRecord) {
	b.mu.Lock()
	defer b.mu.Unlock()

	next := map[string]baseRecord{}
	maps.Copy(next, b.records)
	delete(next, key)
	if record != nil {
		next[key] = *record
	}

	b.records = next
	if err := atomicfile.WriteJSON(b.file, next); err != nil {
		b.log.Warn("cannot record which models were copied here only for a create", "err", err)
	}
}
