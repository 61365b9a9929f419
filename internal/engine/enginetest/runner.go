package enginetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/ollamamax/ollamamax/internal/engine/runner"
)

// kvCache has the texts in the slots of a model on a GPU. It is lost with the model.
type kvCache struct {
	id int

	mu     sync.Mutex
	states []runner.Slot
	texts  []slot
	tasks  int
}

func newKVCache(id, slots int) *kvCache {
	c := &kvCache{id: id, texts: make([]slot, slots)}
	for i := range slots {
		c.states = append(c.states, runner.Slot{ID: i})
	}
	return c
}

// begin prefills a text in the idle slot that has most of it. It returns the slot, and the tokens that it lacked.
func (c *kvCache) begin(text string) (id, fresh int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	most := -1
	for i, state := range c.states {
		if n := c.texts[i].common("", text); !state.Busy && n > most {
			id, most = i, n
		}
	}
	c.tasks++
	fresh = c.texts[id].read("", text)
	c.states[id] = runner.Slot{ID: id, Busy: true, Task: new(c.tasks), Tokens: tokens(text), Cached: tokens(text) - fresh, Read: fresh}
	return id, fresh
}

// set leaves a slot idle with a text.
func (c *kvCache) set(id int, text []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.texts[id].text = slices.Clone(text)
	c.states[id] = runner.Slot{ID: id, Task: c.states[id].Task, Tokens: tokens(string(text))}
}

// Runner stands for the runner.Server of a model on a GPU. Its files hold plain text.
type Runner struct {
	memory *memory
	model  loaded
	folder string
}

// Runner returns the runner of a loaded model, which saves into a folder.
func (s *Server) Runner(model, folder string) (*Runner, error) {
	for _, l := range s.memory.list() {
		if l.Name == shortName(model) && l.cache != nil {
			return &Runner{s.memory, l, folder}, nil
		}
	}
	return nil, runner.ErrNotFound
}

// Facts describes the runner.
func (r *Runner) Facts() runner.Facts {
	return runner.Facts{ID: fmt.Sprint(r.folder, r.model.cache.id), Binding: r.model.Digest, Context: r.model.context}
}

// Awake reports whether the model has stayed loaded.
func (r *Runner) Awake(context.Context) bool {
	return slices.ContainsFunc(r.memory.list(), func(l loaded) bool { return l.cache == r.model.cache })
}

// Slots returns all slots.
func (r *Runner) Slots(ctx context.Context) ([]runner.Slot, error) {
	if !r.Awake(ctx) {
		return nil, runner.ErrNotFound
	}
	c := r.model.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.states), nil
}

// Save writes a slot into a file, and returns its tokens and bytes.
func (r *Runner) Save(_ context.Context, slot int, name string) (int, int64, error) {
	c := r.model.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	text := c.texts[slot].text
	return c.states[slot].Tokens, int64(len(text)), os.WriteFile(filepath.Join(r.folder, name), text, 0o600)
}

// Restore reads a file into a slot, and returns its tokens.
func (r *Runner) Restore(_ context.Context, slot int, name string) (int, error) {
	text, err := os.ReadFile(filepath.Join(r.folder, name))
	if err != nil || tokens(string(text)) > r.model.context {
		return 0, runner.ErrInvalid
	}
	r.model.cache.set(slot, text)
	return tokens(string(text)), nil
}

// Vacate empties a slot.
func (r *Runner) Vacate(context.Context) (int, error) {
	id, _ := r.model.cache.begin(".")
	r.model.cache.set(id, []byte("."))
	return id, nil
}

// Read refuses, because the fake models' tokens have no numbers.
func (r *Runner) Read(context.Context, []int32) (int, error) { return 0, runner.ErrRefused }
