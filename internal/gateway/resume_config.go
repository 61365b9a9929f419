package gateway

import (
	"fmt"
	"time"
)

// Resume configures how another node resumes an interrupted response.
type Resume struct {
	// Attempts is how many times one response may fail over to another node. 0 turns mid-stream failover off. Default 3.
	Attempts int `yaml:"attempts"`
	// MaxBytes limits the text that is buffered for failover. A longer response is aborted if its node fails. Default 1
	// MiB.
	MaxBytes int64 `yaml:"max_bytes"`
	// Wait is how long an interrupted response waits while no node can resume it, or four times as long if its
	// connection used NAT hole punching. Default 15s.
	Wait time.Duration `yaml:"wait"`
	// DrainGrace is how long responses may continue on a node that is being drained. Other nodes then resume them where
	// possible. With 0, responses move immediately. Default 30s.
	DrainGrace time.Duration `yaml:"drain_grace"`
	// Thinking decides what happens if a response is interrupted while the model is thinking, and the next node's
	// reasoning differs: restart the thinking (the default), or error. A background job resumes its thinking where it can.
	Thinking string `yaml:"thinking"`
	// Seed adds a seed to requests whose responses could not be regenerated identically without one. Default true.
	Seed bool `yaml:"seed"`
	// Pause lets a running request with low priority give way to one of higher priority, and resume afterwards. Default true.
	Pause bool `yaml:"pause"`
}

// The values of gateway.resume.thinking.
const (
	thinkingRestart = "restart"
	thinkingError   = "error"
)

func defaultResume() Resume {
	return Resume{
		Attempts:   3,
		MaxBytes:   1 << 20,
		Wait:       15 * time.Second,
		DrainGrace: 30 * time.Second,
		Thinking:   thinkingRestart,
		Seed:       true,
		Pause:      true,
	}
}

// Validate returns what is wrong with the settings, for an operator.
func (r Resume) Validate() error {
	switch {
	case r.Attempts < 0 || r.MaxBytes < 0 || r.Wait < 0:
		return fmt.Errorf(
			"gateway.resume is {attempts: %d, max_bytes: %d, wait: %v}: the values must not be negative; "+
				"attempts: 0 disables mid-stream failover",
			r.Attempts, r.MaxBytes, r.Wait,
		)
	case r.DrainGrace < 0:
		return fmt.Errorf(
			"gateway.resume.drain_grace is %v: it must not be negative; 0 moves streams off a drained node immediately", r.DrainGrace,
		)
	case r.Thinking != thinkingRestart && r.Thinking != thinkingError:
		return fmt.Errorf("gateway.resume.thinking is %q: use restart or error", r.Thinking)
	}
	return nil
}
