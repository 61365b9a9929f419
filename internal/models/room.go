package models

import (
	"context"
	"maps"
	"math"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
)

// admit returns a *blob.NoRoomError unless the disks have space for a job, in addition to the jobs that were already admitted. Each blob
// needs space twice, because the engine copies it from the spool.
func (m *Models) admit(ctx context.Context, j *job) error {
	m.admitting.Lock()
	defer m.admitting.Unlock()
	m.mu.Lock()
	jobs := []*job{j}
	for _, other := range m.jobs {
		if other.admitted && other != j {
			jobs = append(jobs, other)
		}
	}
	m.mu.Unlock()
	if spool, engine := m.toCome(j); spool+engine > 0 {
		spool, engine = m.toCome(jobs...)
		if err := m.checkRoom(ctx, spool, engine); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	j.admitted = true
	return nil
}

// toCome returns how many bytes of some jobs are still to come: into the spool, and from there into the engine's folder.
func (m *Models) toCome(jobs ...*job) (spool, engine int64) {
	sizes := map[string]int64{}
	m.mu.Lock()
	for _, j := range jobs {
		maps.Copy(sizes, j.missingSizes())
	}
	m.mu.Unlock()
	dir := m.stock.Folder()
	for digest, size := range sizes {
		spool = plus(spool, size-m.spool.Came(digest))
		if dir != nil {
			size -= blob.Folder(dir.Dir()).OnDisk(digest)
		}
		engine = plus(engine, size-m.uploaded(digest))
	}
	return spool, engine
}

// missingSizes returns the sizes of the blobs that the engine did not have, by digest. The caller holds the lock.
func (j *job) missingSizes() map[string]int64 {
	if len(j.missing) == 0 {
		return nil
	}
	sizes := make(map[string]int64, len(j.missing))
	for _, digest := range j.missing {
		sizes[digest] = 0
	}
	for _, b := range j.manifest.Blobs {
		if _, missing := sizes[b.Digest]; missing {
			sizes[b.Digest] = b.Size
		}
	}
	return sizes
}

// left returns how many bytes are still to come of each job whose manifest is here.
func (m *Models) left() map[target]*cluster.Left {
	m.mu.Lock()
	var jobs []*job
	for _, j := range m.jobs {
		if j.manifest != nil {
			jobs = append(jobs, j)
		}
	}
	m.mu.Unlock()
	left := map[target]*cluster.Left{}
	for _, j := range jobs {
		spool, engine := m.toCome(j)
		left[j.target] = &cluster.Left{Spool: spool, Engine: engine}
	}
	return left
}

// plus adds a size that another node reported. The sum saturates instead of overflowing, and a negative size counts as zero.
func plus(a, b int64) int64 {
	if b > math.MaxInt64-a {
		return math.MaxInt64
	}
	return a + max(b, 0)
}

// checkRoom returns a *blob.NoRoomError unless there is space in the data directory and in the engine's folder.
func (m *Models) checkRoom(ctx context.Context, spool, engine int64) error {
	diskReserve := m.config.Load().DiskReserveBytes
	if dir := m.otherDisk(ctx); dir != "" {
		if err := blob.CheckRoom(ctx, dir, engine, diskReserve); err != nil {
			return err
		}
	} else {
		spool = plus(spool, engine)
	}
	return blob.CheckRoom(ctx, m.deps.DataDir, spool, diskReserve)
}

// otherDisk returns the engine's model folder if it is known to be on another disk than the data directory, and otherwise "". A folder that
// this process cannot access counts as being on the same disk.
func (m *Models) otherDisk(ctx context.Context) string {
	dir := m.EngineFolder()
	if m.deps.Files != nil {
		dir = m.deps.Files.Dir
	}
	if dir == "" || blob.SameDisk(ctx, m.deps.DataDir, dir) {
		return ""
	}
	if _, err := blob.Free(ctx, dir); err != nil {
		m.deps.Log.Debug("cannot read the free space on the engine's disk", "err", err)
		return ""
	}
	return dir
}

// EngineDiskFree returns the free bytes, at least 1, on the disk of the engine's models. It returns 0 unless that is known to be another
// disk than the data directory's.
func (m *Models) EngineDiskFree(ctx context.Context) int64 {
	dir := m.otherDisk(ctx)
	if dir == "" {
		return 0
	}
	free, err := blob.Free(ctx, dir)
	if err != nil {
		return 0 // it was there a moment ago
	}
	return max(free, 1)
}
