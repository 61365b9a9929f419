package promptcache

import (
	"context"
	"errors"
	"io"
	"time"
)

// check begins to compare a file on this node's disk with its checksum, in the background. It deletes a damaged file, and
// measures the speed of the disk.
func (k *Keeper) check(f *File) *progress {
	p := newProgress(f.Size)
	k.start(p, func(ctx context.Context) error {
		p.begin()
		began := time.Now()
		err := k.verify(ctx, f, p)

		switch {
		case err == nil:
			// The time counts twice, because the runner reads the file once more to restore it.
			k.recordRate(k.deps.Self, f.Size, 2*time.Since(began), measuredFor)
		case errors.Is(context.Cause(ctx), errTooSlow) && p.done.Load() >= minMeasuredBytes:
			// Fewer bytes would not show that the disk is slow, because it may just be spinning up.
			k.recordRate(k.deps.Self, p.done.Load(), time.Since(began), slowFor)
		case ctx.Err() == nil:
			k.store.remove(f)
		}
		return err
	}, nil)
	return p
}

// verify returns errDamaged if a file has the wrong size or checksum. It copies the bytes that it reads to count.
func (k *Keeper) verify(ctx context.Context, f *File, count io.Writer) error {
	file, err := k.store.open(f.ID)
	if err != nil {
		return err
	}
	defer file.Close()

	sum := newSum(f)
	to := io.MultiWriter(contextWriter{ctx}, sum, count)
	from := io.LimitReader(file, f.Size+1)
	size, err := io.CopyBuffer(to, from, make([]byte, 1<<20))
	if err == nil && (size != f.Size || sum.String() != f.Sum) {
		err = errDamaged
	}
	return err
}

// contextWriter is a writer that fails when its context has ended.
type contextWriter struct{ ctx context.Context }

func (w contextWriter) Write(b []byte) (int, error) { return len(b), w.ctx.Err() }
