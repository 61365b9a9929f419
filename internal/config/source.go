package config

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Source is where a running node reads its settings again.
type Source struct {
	File string // is watched; "": there is none
	// Load reads the file, and the flags that override it.
	Load func() (Config, error)
}

// Reread returns the settings as they are now, if they are valid.
func (s Source) Reread() (Config, error) {
	text, err := s.text()
	if err != nil {
		return Config{}, err
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return Config{}, fmt.Errorf("%s is empty", s.File) // an accident, such as a full disk
	}
	next, err := s.Load()
	if err == nil {
		err = next.Validate()
	}
	return next, err
}

// Piped reports whether the settings came through a pipe, which can be read only at the start.
func (s Source) Piped() bool {
	info, err := os.Stat(s.File)
	return err == nil && !info.Mode().IsRegular()
}

var errOnce = errors.New("the configuration was read from a pipe, so it cannot be reloaded")

// text reads the file after the start.
func (s Source) text() ([]byte, error) {
	if s.Piped() {
		return nil, errOnce
	}
	return Read(s.File)
}

// pollEvery is how often the configuration file is polled.
const pollEvery = time.Second

// checkEvery is how often an unchanged file is checked, in polls. A certificate or an address that it names may go away.
const checkEvery = 60

// Watch calls reload when the file has changed, until ctx ends. It calls check whenever the file may have become good or bad for the
// next start.
func (s Source) Watch(ctx context.Context, log *slog.Logger, check func(), reload func() error) {
	if s.File == "" {
		return
	}
	ticker := periodic.NewTicker(ctx, pollEvery)
	defer ticker.Stop()
	var used, last []byte // the first poll reloads the file, since it may have changed after the start
	readable := true
	for poll := 1; ; poll++ {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		now, err := s.text()
		if errors.Is(err, errOnce) {
			return
		}
		if err != nil && readable {
			log.Error("cannot read the configuration file: the current settings stay in effect, but the next start will fail", "err", err)
		}
		read := err == nil && settled(used, last, now)
		back := err == nil && !readable
		if read || back || err != nil || poll%checkEvery == 0 {
			check()
		}
		if !bytes.Equal(now, last) {
			periodic.PaceOf(ctx).Activate()
		}
		readable, last = err == nil, now
		if !read {
			continue
		}
		used = now
		if err := reload(); err != nil {
			log.Error("the new configuration has errors, so the previous settings stay in effect", "err", err)
		}
	}
}

// settled reports whether a file has new text, given the text in use and the results of the last two polls. Editors write a file in
// pieces, so both polls must agree. A file that was emptied does not count: that is an accident, such as a full disk.
func settled(used, last, now []byte) bool {
	return bytes.Equal(now, last) && !bytes.Equal(now, used) && len(bytes.TrimSpace(now)) > 0
}
