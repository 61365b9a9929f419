package history

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/ollamamax/ollamamax/internal/api"
)

// bucket holds the blocks. Its sequence number is used to store the sum of their costs.
var bucket = []byte("requests")

var errDamaged = errors.New("the history file is damaged")

// use opens the database only for one piece of work, so that an idle node maps none of it. It sets a damaged file aside.
// The caller holds s.disk.
func (s *Store) use(work func(*bbolt.DB) error) error {
	err := s.try(work)
	if errors.Is(err, errDamaged) || errors.Is(err, bolterrors.ErrInvalid) || errors.Is(err, bolterrors.ErrChecksum) {
		s.deps.Log.Warn("the request history is damaged, and starts again", "kept_as", s.deps.File+".damaged", "err", err)
		s.checked = false
		return errors.Join(errDamaged, os.Rename(s.deps.File, s.deps.File+".damaged"))
	}
	s.checked = err == nil // a full disk can leave half of a new file
	return err
}

func (s *Store) try(work func(*bbolt.DB) error) (err error) {
	if !s.checked {
		if err := s.deps.FindDamage(s.deps.File); err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil { // bbolt panics on a page that was damaged after the check
			err = fmt.Errorf("%w: %v", errDamaged, cause)
		}
	}()
	db, err := bbolt.Open(s.deps.File, 0o600, &bbolt.Options{Timeout: time.Nanosecond, NoSync: s.deps.NoSync, NoGrowSync: s.deps.NoSync})
	if err != nil {
		return err
	}
	defer db.Close()
	db.AllocSize = 256 << 10
	return work(db)
}

// cost is the disk space that a block may take, if the pages are only half full.
func cost(data []byte) uint64 {
	const keyAndHeader = 40
	return 2 * uint64(len(data)+keyAndHeader)
}

// write stores blocks, and deletes the oldest ones that exceed the age or the size.
func (s *Store) write(tx *bbolt.Tx, blocks []block) error {
	stored, err := tx.CreateBucketIfNotExists(bucket)
	if err != nil {
		return err
	}
	stored.FillPercent = 1
	used := stored.Sequence()
	for i, b := range blocks {
		serial := binary.BigEndian.AppendUint64(nil, uint64(tx.ID())*maxPending+uint64(i))
		if err := stored.Put(slices.Concat(timeKey(b.newest), serial, checksum(b.data)), b.data); err != nil {
			return err
		}
		used += cost(b.data)
	}
	oldest, cursor := timeKey(time.Now().Add(-s.cfg.Age).UnixMilli()), stored.Cursor()
	var expired [][]byte
	for key, data := cursor.First(); key != nil; key, data = cursor.Next() {
		if used <= uint64(s.cfg.Size) && bytes.Compare(key, oldest) >= 0 {
			break
		}
		used -= min(used, cost(data))
		expired = append(expired, key)
	}
	for _, key := range expired {
		if err := stored.Delete(key); err != nil {
			return err
		}
	}
	return stored.SetSequence(used)
}

// read visits the stored entries from about a time on, the newest blocks first. It skips damaged blocks, and reports them.
func (s *Store) read(since time.Time, visit func(*api.HistoryEntry)) error {
	if _, err := os.Stat(s.deps.File); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var skipped error
	scan := func(tx *bbolt.Tx) error {
		stored := tx.Bucket(bucket)
		if stored == nil {
			return nil
		}
		oldest, cursor := timeKey(since.UnixMilli()), stored.Cursor()
		for key, data := cursor.Last(); bytes.Compare(key, oldest) >= 0; key, data = cursor.Prev() {
			if bytes.HasSuffix(key, checksum(data)) {
				decode(data, visit)
			} else {
				skipped = errDamaged
			}
		}
		return nil
	}
	err := s.use(func(db *bbolt.DB) error { return db.View(scan) })
	return errors.Join(err, skipped)
}
