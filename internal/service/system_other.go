//go:build !windows

package service

import (
	"errors"
	"time"
)

// Only the managers for Windows call these functions. They are built on every system, and run on Windows only.

func elevated() bool { return false }

func otherDesktopUser() (InstallingUser, bool) { return InstallingUser{}, false }

func setOnPath(string, bool) error { return errors.ErrUnsupported }

func setOnUserPath(string, bool) error { return errors.ErrUnsupported }

func startsAtLogin() bool { return false }

func startAtLogin(string) error { return errors.ErrUnsupported }

func stopStartingAtLogin() error { return errors.ErrUnsupported }

func addToApps(map[string]string) error { return errors.ErrUnsupported }

func removeFromApps() error { return nil }

func deleteAtBoot(string) error { return errors.ErrUnsupported }

func reportStopping(uint32, time.Duration) {}
