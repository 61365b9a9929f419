package promptcache

import (
	"context"
	"errors"
	"io"
	"time"
)

// check compares a file on this node's disk with its checksum, and deletes it if it is damaged.
func (k *Keeper) check(f *File) *progress {
	p := newProgress(f.Size)
	k.start(p, func(ctx context.Context) error {
		p.begin()
		began := time.Now()
		err := k.verify(ctx, f, p)
		switch {
		case err == nil: // the runner reads the file once more
			k.measured(k.deps.Self, f.Size, 2*time.Since(began), measuredFor)
		case errors.Is(context.Cause(ctx), errTooSlow) && p.done.Load() >= leastMeasured: // with fewer bytes, the disk may just be waking
			k.measured(k.deps.Self, p.done.Load(), time.Since(began), slowFor)
		case ctx.Err() == nil:
			k.store.remove(f)
		}
		return err
	}, nil)
	return p
}

func (k *Keeper) verify(ctx context.Context, f *File, count io.Writer) error {
	file, err := k.store.open(f.ID)
	if err != nil {
		return err
	}
	defer file.Close()
	sum := newSum(f)
	size, err := io.CopyBuffer(io.MultiWriter(untilEnd{ctx}, sum, count), io.LimitReader(file, f.Size+1), make([]byte, 1<<20))
	if err == nil && (size != f.Size || sum.String() != f.Sum) {
		err = errDamaged
	}
	return err
}

// untilEnd is a writer that fails when its context has ended.
type untilEnd struct{ ctx context.Context }

func (u untilEnd) Write(b []byte) (int, error) { return len(b), u.ctx.Err() }
