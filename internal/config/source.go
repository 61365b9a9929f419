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
	// File is the path of the configuration file, or "" if there is none.
	File string
	// Load reads the file, and the flags that override it.
	Load func() (Config, error)
}

// Reread returns the settings as they are now, if they are valid.
func (s Source) Reread() (Config, error) {
	text, err := s.text()
	if err != nil {
		return Config{}, err
	}

	// An empty file is taken for an accident, such as a full disk.
	if len(bytes.TrimSpace(text)) == 0 {
		return Config{}, fmt.Errorf("%s is empty", s.File)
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

var errPiped = errors.New("the configuration was read from a pipe, so it cannot be reloaded")

// text returns the file's current content.
func (s Source) text() ([]byte, error) {
	if s.Piped() {
		return nil, errPiped
	}
	return Read(s.File)
}

// pollEvery is how often the configuration file is polled.
const pollEvery = time.Second

// checkEvery is how often an unchanged file is checked, in polls. A certificate or an address that it names may go away.
const checkEvery = 60

// Watch calls reload when the file has changed, until ctx ends. It calls check whenever it is worth checking again whether the node
// could restart with the file.
func (s Source) Watch(ctx context.Context, log *slog.Logger, check func(), reload func() error) {
	if s.File == "" {
		return
	}

	ticker := periodic.NewTicker(ctx, pollEvery)
	defer ticker.Stop()

	// applied starts empty, so the file is reloaded once at the beginning. It may have changed since the node read it.
	var applied, previous []byte
	wasReadable := true
	for poll := 1; ticker.Wait(ctx); poll++ {
		current, err := s.text()
		if errors.Is(err, errPiped) {
			return
		}
		readable := err == nil
		if !readable && wasReadable {
			log.Error("cannot read the configuration file: the current settings stay in effect, but the next start will fail", "err", err)
		}

		needsReload := readable && settled(applied, previous, current)
		hadReadError := !readable || !wasReadable
		if needsReload || hadReadError || poll%checkEvery == 0 {
			check()
		}

		// An idle node polls slowly. A change restores the normal interval, so that the next poll can confirm it soon.
		if !bytes.Equal(current, previous) {
			periodic.PaceOf(ctx).Activate()
		}
		wasReadable = readable
		previous = current
		if !needsReload {
			continue
		}

		applied = current
		if err := reload(); err != nil {
			log.Error("the new configuration has errors, so the previous settings stay in effect", "err", err)
		}
	}
}

// settled reports whether a file has new text, given the text in use and the results of the last two polls. Editors write a file in
// pieces, so both polls must agree. A file that was emptied does not count: that is an accident, such as a full disk.
func settled(applied, previous, current []byte) bool {
	return bytes.Equal(current, previous) && !bytes.Equal(current, applied) && len(bytes.TrimSpace(current)) > 0
}
