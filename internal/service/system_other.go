//go:build !windows

package service

import (
	"errors"
	"time"
)

// Only scm calls these functions. It is built on every system, and runs on Windows only.

func elevated() bool { return false }

func setOnPath(string, bool) error { return errors.ErrUnsupported }

func reportStopping(uint32, time.Duration) {}
