package promptcache

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Config says how the caches of long prompts are kept on the disk.
type Config struct {
	// Enabled turns on the persistent KV cache, which saves a long conversation's KV cache to disk and restores it instead
	// of processing the prompt again. It works automatically for engines that the node starts. For your own Ollama, run
	// `ollamamax cache on`. With false, the node deletes its cache files. Default true.
	Enabled bool `yaml:"enabled"`
	// Folder is for a llama-server that you start yourself with --slot-save-path: set it to the same folder. Other users
	// must not have access to it. Default none.
	Folder string `yaml:"folder"`
	// Size limits the total size of the cache files. They also never use more than a quarter of the free disk space.
	// Default 20GB.
	Size cluster.Size `yaml:"size" reload:"live"`
	// Age is how long a cache file is kept. Default 72h.
	Age time.Duration `yaml:"age" reload:"live"`
	// DailyWrites limits the bytes written per day, to reduce disk wear. Default 100GB.
	DailyWrites cluster.Size `yaml:"daily_writes" reload:"live"`
	// Standby copies each cache file to a second node with the model. If this node fails, only the last turn is processed
	// again. Default false.
	Standby bool `yaml:"standby" reload:"live"`
	// Checkpoints lets hybrid and sliding-window models, such as Qwen3.5 and Gemma 4, reuse a system prompt that several
	// requests share. The node sends that part to Ollama once as a request of its own. It also has an agent's history processed
	// before a follow-up. This needs no files, and does not depend on `enabled`. Default true.
	Checkpoints bool `yaml:"checkpoints" reload:"live"`
}

// Default returns the defaults.
func Default() Config {
	return Config{Enabled: true, Size: 20e9, Age: 72 * time.Hour, DailyWrites: 100e9, Checkpoints: true}
}

// Validate returns an error for the operator if the configuration is invalid.
func (c Config) Validate() error {
	const off = "or disable the cache with prompt_cache.enabled: false"
	switch {
	case c.Size <= 0:
		return errors.New("prompt_cache.size is 0: use a size such as 20GB, " + off)
	case c.DailyWrites <= 0:
		return errors.New("prompt_cache.daily_writes is 0: use a size such as 100GB, " + off)
	case c.Age <= 0:
		return fmt.Errorf("prompt_cache.age is %v: use a duration such as 72h, %s", c.Age, off)
	case c.Folder != "" && !filepath.IsAbs(c.Folder):
		return fmt.Errorf("prompt_cache.folder is %q: use an absolute path", c.Folder)
	}
	return nil
}
