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
	// Enabled saves the cache of a long conversation, and restores it instead of reading the prompt again. It works by itself for engines
	// that the node starts. For your own Ollama, type `ollamamax cache on`. With false, the node deletes its files. Default true.
	Enabled bool `yaml:"enabled"`
	// Folder is for your own llama-server, if you start it with --slot-save-path: give the same folder. Other users must not be able to
	// enter it. Default none.
	Folder string `yaml:"folder"`
	// Size bounds all files together. They also take at most a quarter of the disk's free space. Default 20GB.
	Size cluster.Size `yaml:"size"`
	// Age is the time after which a file is deleted. Default 72h.
	Age time.Duration `yaml:"age"`
	// DailyWrites bounds the bytes that are written in a day, to spare the disk. Default 100GB.
	DailyWrites cluster.Size `yaml:"daily_writes"`
	// Standby copies each file to a second machine with the model. If this machine dies, only the last turn is read again. Default false.
	Standby bool `yaml:"standby"`
}

// Default returns the defaults.
func Default() Config {
	return Config{Enabled: true, Size: 20e9, Age: 72 * time.Hour, DailyWrites: 100e9}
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
