package models

import (
	"context"
	"maps"
	"math"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/blob"
)

// reserveDiskSpace reserves the disk space for a job, in addition to what other jobs have reserved, or returns a *blob.NoRoomError.
// Each blob needs space twice: it is downloaded into the spool, in the node's data directory, and the engine copies it from there.
func (m *Models) reserveDiskSpace(ctx context.Context, j *job) error {
	m.reserving.Lock()
	defer m.reserving.Unlock()

	m.mu.Lock()
	jobs := []*job{j}
	for _, other := range m.jobs {
		if other.hasDiskSpace && other != j {
			jobs = append(jobs, other)
		}
	}
	m.mu.Unlock()

	// A job that has nothing left to write may run even on a full disk.
	if ownSpool, ownEngine := m.remainingBytes(j); ownSpool+ownEngine > 0 {
		spool, engine := m.remainingBytes(jobs...)
		if err := m.checkDiskSpace(ctx, spool, engine); err != nil {
			return err
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	j.hasDiskSpace = true
	return nil
}

// remainingBytes returns how many bytes the jobs have yet to write to the spool, and to the engine's folder. A shared blob counts once.
func (m *Models) remainingBytes(jobs ...*job) (spool, engine int64) {
	sizes := map[string]int64{}
	m.mu.Lock()
	for _, j := range jobs {
		maps.Copy(sizes, j.missingSizes())
	}
	m.mu.Unlock()

	dir := m.stock.Folder()
	for digest, size := range sizes {
		spool = addSize(spool, size-m.spool.Received(digest))

		var inFolder int64
		if dir != nil {
			inFolder = blob.Folder(dir.Dir()).OnDisk(digest)
		}
		engine = addSize(engine, size-inFolder-m.uploaded(digest))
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

// remainingByJob returns how many bytes are still to come of each job whose manifest is here.
func (m *Models) remainingByJob() map[target]*cluster.Left {
	m.mu.Lock()
	var jobs []*job
	for _, j := range m.jobs {
		if j.manifest != nil {
			jobs = append(jobs, j)
		}
	}
	m.mu.Unlock()

	remaining := map[target]*cluster.Left{}
	for _, j := range jobs {
		spool, engine := m.remainingBytes(j)
		remaining[j.target] = &cluster.Left{Spool: spool, Engine: engine}
	}
	return remaining
}

// addSize adds a size that another node reported. The sum saturates instead of overflowing, and a negative size counts as zero.
func addSize(a, b int64) int64 {
	if b > math.MaxInt64-a {
		return math.MaxInt64
	}
	return a + max(b, 0)
}

// checkDiskSpace returns a *blob.NoRoomError unless there is space in the data directory and in the engine's folder.
func (m *Models) checkDiskSpace(ctx context.Context, spool, engine int64) error {
	diskReserve := m.config.Load().DiskReserveBytes
	dir := m.otherDisk(ctx)
	if dir == "" {
		return blob.CheckRoom(ctx, m.deps.DataDir, addSize(spool, engine), diskReserve)
	}

	if err := blob.CheckRoom(ctx, dir, engine, diskReserve); err != nil {
		return err
	}
	return blob.CheckRoom(ctx, m.deps.DataDir, spool, diskReserve)
}

// otherDisk returns the engine's model folder if it is known to be on another disk than the data directory, and otherwise "". A folder that
// this process cannot access counts as being on the same disk.
func (m *Models) otherDisk(ctx context.Context) string {
	dir := m.EngineFolder()
	if m.hasLlamaServer() {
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
		return 0
	}
	return max(free, 1)
}
