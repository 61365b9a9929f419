package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/slotfolder"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// awaitCacheSays waits until `ollamamax cache` prints some words.
func awaitCacheSays(t *testing.T, m *member, words string) {
	t.Helper()
	patiently(t, "`ollamamax cache` says "+words, func() bool {
		text, _ := run(t, "cache", "--api", m.url)
		return strings.Contains(strings.Join(strings.Fields(text), " ")+".", words)
	})
}

// TestTheCacheIsOnOnlyOnceAModelCanBeSaved enables the cache while a model is loaded, and sends only short prompts.
func TestTheCacheIsOnOnlyOnceAModelCanBeSaved(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	home := homeDir(t)
	user := []string{"HOME=" + home, "XDG_CONFIG_HOME="}
	ollama := startOllamaWith(t, user)
	create(t, ollama, "m", filepath.Join(engineDir(t), "sentence.gguf"))
	m := &member{name: "a", dataDir: filepath.Join(t.TempDir(), "a"), env: user, args: []string{"--engine-url", ollama}}
	c := form(t, m)
	chat := newLongChat(t, 0, 20)
	chat.ask(m, "")
	awaitCacheSays(t, m, "- - off "+cluster.WhatCacheDoes+" To turn it on, run `sudo ")

	me := slotfolder.Account{UID: os.Geteuid()}
	if err := slotfolder.Places(home, nil)[0].On(me, me); err != nil { // as `cache on`, but never in the machine's own folders
		t.Fatal(err)
	}
	awaitCacheSays(t, m, "reload it")
	c.unload(t)
	awaitCacheSays(t, m, "not verified")
	first := chat.ask(m, "")
	awaitCacheSays(t, m, "0 B on.")
	if again := chat.ask(m, ""); again.cached < first.tokens-1 {
		t.Errorf("the check has disturbed the slot: %+v", again)
	}
}
