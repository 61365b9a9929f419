package blob

import (
	"context"
	"fmt"
	"math"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// NoRoomError says that a disk has too little space for a model.
type NoRoomError struct {
	Dir        string
	Free, Need int64 // bytes
}

func (e *NoRoomError) Error() string {
	return fmt.Sprintf("not enough disk space: %s is needed in %s, but only %s is free; free up some space or choose another node",
		cluster.FormatPreciseSize(e.Need), e.Dir, cluster.FormatPreciseSize(e.Free))
}

// CheckRoom returns a *NoRoomError unless the folder's disk has space for more bytes and diskReserve.
func CheckRoom(ctx context.Context, dir string, bytes, diskReserve int64) error {
	free, err := Free(ctx, dir)
	if err != nil {
		return err
	}

	// Another node may report any size, so the sum must not overflow.
	need := int64(math.MaxInt64)
	if bytes < math.MaxInt64-diskReserve {
		need = bytes + diskReserve
	}
	if free < need {
		return &NoRoomError{Dir: dir, Free: free, Need: need}
	}
	return nil
}

// Free returns the free bytes on the disk of a folder.
func Free(ctx context.Context, dir string) (int64, error) {
	usage, err := disk.UsageWithContext(ctx, dir)
	if err != nil {
		return 0, fmt.Errorf("read the free space of %s: %w", dir, err)
	}
	return int64(min(usage.Free, math.MaxInt64)), nil
}

// SameDisk reports whether two folders share the space of one disk. Subvolumes of one disk have different device numbers. They report the
// same total and free space, except for bytes written between the two readings.
func SameDisk(ctx context.Context, a, b string) bool {
	if sameDevice(a, b) {
		return true
	}

	usageA, err := disk.UsageWithContext(ctx, a)
	if err != nil {
		return false
	}
	usageB, err := disk.UsageWithContext(ctx, b)
	if err != nil {
		return false
	}

	freeDifference := max(usageA.Free, usageB.Free) - min(usageA.Free, usageB.Free)
	return usageA.Total == usageB.Total && freeDifference <= freeTolerance
}

// freeTolerance is how many bytes may be written to a disk between two readings of its free space.
const freeTolerance = 64 << 20
