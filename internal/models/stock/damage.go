package stock

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/check"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// damagedMarker is saved as the time of a damaged blob's last check, so that the damage is still known after a restart.
var damagedMarker = time.Unix(0, 0)

// Checks returns the blobs of the engine's models to verify from time to time, except those for which skip returns true.
func (s *Stock) Checks(skip func(digest string) bool) (items []check.Item) {
	s.mu.Lock()
	dir := s.folder
	checked := maps.Clone(s.checked)
	damaged := maps.Clone(s.damaged)

	var blobs []string
	seen := map[string]bool{}
	for _, m := range s.models {
		for _, b := range m.Blobs {
			if _, exists := s.blobs[b.Digest]; exists && !seen[b.Digest] {
				seen[b.Digest] = true
				blobs = append(blobs, b.Digest)
			}
		}
	}
	s.mu.Unlock()

	for _, digest := range blobs {
		if skip(digest) {
			continue
		}

		// A damaged blob is worth another check only if its file has changed.
		damagedFile, wasDamaged := damaged[digest]
		if wasDamaged && !s.isReplaced(digest, damagedFile) {
			continue
		}

		items = append(items, check.Item{
			Name:     digest,
			Digest:   digest,
			Checked:  checked[digest],
			Replaced: wasDamaged,
			Open:     func() (blob.Source, error) { return blob.Folder(dir.Dir()).Open(digest) },
			Found: func(_ context.Context, damage error) {
				if damage != nil {
					s.SetDamaged(digest, damage)
				} else {
					s.setIntact(digest)
				}
			},
		})
	}
	return items
}

// Verify compares a blob with its digest now, and records the result. A blob whose file is missing is not intact either. afterPiece is as
// for check.Compare.
func (s *Stock) Verify(digest string, afterPiece func(size int) error) (isIntact bool, err error) {
	open := func() (blob.Source, error) { return s.OpenUnchecked(digest) }
	err = check.Compare(check.Item{Digest: digest, Open: open}, afterPiece)

	switch {
	case err == nil:
		s.setIntact(digest)
		return true, nil
	case check.IsDamage(err):
		s.SetDamaged(digest, err)
		return false, nil
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	}
	return false, err
}

// VerifyWritten verifies those blobs of a model that may have been written to since their last check, as far as this node can read them.
func (s *Stock) VerifyWritten(ctx context.Context, model manifest.Manifest) error {
	for _, b := range model.Blobs {
		if file, err := s.Stat(b.Digest); err != nil || file.ModTime().Before(s.Checked(b.Digest)) {
			continue
		}
		if _, err := s.Verify(b.Digest, func(int) error { return context.Cause(ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// SetDamaged takes a blob out of service because its content is wrong.
func (s *Stock) SetDamaged(digest string, why error) {
	// If Stat fails, file is nil. The blob then counts as replaced, and is checked again.
	file, _ := s.Stat(digest)
	s.mu.Lock()
	_, known := s.damaged[digest]
	s.damaged[digest] = file
	s.mu.Unlock()

	s.SetChecked(digest, damagedMarker)
	if !known {
		s.deps.Log.Warn("a blob is corrupted, or was edited", "blob", digest, "err", why)
	}
	s.deps.Changed()
}

// setIntact records that a blob is intact, and puts it back into service.
func (s *Stock) setIntact(digest string) {
	s.SetChecked(digest, time.Now())

	s.mu.Lock()
	_, wasDamaged := s.damaged[digest]
	delete(s.damaged, digest)
	s.mu.Unlock()

	if wasDamaged {
		s.deps.Log.Info("a corrupted blob is intact again", "blob", digest)
		s.deps.Changed()
	}
}

// restoreDamaged takes the blobs out of service that an earlier run found damaged, unless checks are turned off. The state of their files
// is unknown, so they count as replaced and are checked before others. The caller holds the lock.
func (s *Stock) restoreDamaged() {
	for digest := range s.blobs {
		_, known := s.damaged[digest]
		savedAsDamaged := s.checked[digest].Equal(damagedMarker)
		if !known && savedAsDamaged && s.deps.Checks() {
			s.damaged[digest] = nil
		}
	}
}

// Checked returns when a blob was last verified as intact, or the zero time if it never was.
func (s *Stock) Checked(digest string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checked[digest]
}

// savesPerRound is about how often the times are saved while all blobs are checked once. They are not saved after every check, because
// MLX models have thousands of blobs.
const savesPerRound = 50

// SetChecked records when a blob was last verified, and forgets the blobs that are gone.
func (s *Stock) SetChecked(digest string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	maps.DeleteFunc(s.checked, func(other string, _ time.Time) bool {
		_, exists := s.blobs[other]
		return !exists
	})
	isIntact := at.After(damagedMarker)
	wasDamaged := s.checked[digest].Equal(damagedMarker)
	s.checked[digest] = at

	// Damage and repairs are saved at once. Other results can wait: if a restart loses them, these few blobs are checked again.
	s.untilSave--
	if isIntact && !wasDamaged && s.untilSave > 0 {
		return
	}

	s.untilSave = len(s.blobs) / savesPerRound
	if err := atomicfile.WriteJSON(s.checksFile(), s.checked); err != nil {
		s.deps.Log.Warn("cannot record that a blob was verified", "err", err)
	}
}

// Damaged returns the damaged blobs.
func (s *Stock) Damaged() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	damaged := map[string]bool{}
	for digest := range s.damaged {
		damaged[digest] = true
	}
	return damaged
}

// DamageOf returns a damaged blob of a model, or "".
func (s *Stock) DamageOf(model manifest.Manifest) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range model.Blobs {
		if _, damaged := s.damaged[b.Digest]; damaged {
			return b.Digest
		}
	}
	return ""
}

// Stat describes the file of a blob in the engine's folder.
func (s *Stock) Stat(digest string) (fs.FileInfo, error) {
	dir := s.Folder()
	if dir == nil {
		return nil, fs.ErrNotExist
	}

	file, err := dir.OpenBlob(digest)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return file.Stat()
}

// isReplaced reports whether a blob has another file than before, or whether somebody has written to it. If before is nil, any file counts
// as another one.
func (s *Stock) isReplaced(digest string, before fs.FileInfo) bool {
	current, err := s.Stat(digest)
	if err != nil {
		return false
	}
	if before == nil || !os.SameFile(before, current) {
		return true
	}
	return before.Size() != current.Size() || !before.ModTime().Equal(current.ModTime())
}
