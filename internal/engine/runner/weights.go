package runner

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/zeebo/xxh3"
)

// Digests remembers the digests of model files, for an engine that reports none. The zero value is ready for use.
type Digests struct {
	known sync.Map // of func() (string, error), by a file's path, size and time
}

// Of returns the digest of a model that a runner has loaded. It reads each file once, and continues in the background if ctx ends.
func (d *Digests) Of(ctx context.Context, path string, loaded time.Time) (digest string, err error) {
	const blur = 2 * time.Second // the imprecision of a process's start time
	for _, part := range partsOf(path) {
		info, err := os.Stat(part)
		if err != nil || !filepath.IsAbs(part) || !info.Mode().IsRegular() {
			return "", fmt.Errorf("%w: the node cannot read the model's file %.200q", ErrUnsafe, part)
		}
		changed := changedAt(part, info)
		if changed.After(loaded.Add(blur)) {
			return "", fmt.Errorf("%w: the model's file has changed since it was loaded", ErrUnsafe)
		}
		key := fmt.Sprint(part, " ", info.Size(), " ", changed.UnixNano())
		once, _ := d.known.LoadOrStore(key, sync.OnceValues(func() (string, error) { return digestOf(part) }))
		var sum string
		read := make(chan error, 1)
		go func() {
			var err error
			sum, err = once.(func() (string, error))()
			read <- err
		}()
		select {
		case err = <-read:
		case <-ctx.Done(): // a large model takes minutes, and the node may have to stop
			return "", context.Cause(ctx)
		}
		if err != nil {
			d.known.Delete(key)
			return "", fmt.Errorf("%w: %w", ErrUnsafe, err)
		}
		digest += sum
	}
	return digest, nil
}

var firstPart = regexp.MustCompile(`^(.*)-00001-of-00(\d{3})\.gguf$`)

// partsOf returns all files of a model, given the first one.
func partsOf(path string) (parts []string) {
	match := firstPart.FindStringSubmatch(path)
	if match == nil {
		return []string{path}
	}
	count, _ := strconv.Atoi(match[2]) // they are digits
	for i := range max(count, 1) {
		parts = append(parts, fmt.Sprintf("%s-%05d-of-%05d.gguf", match[1], i+1, count))
	}
	return parts
}

func digestOf(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	sum := xxh3.New()
	if _, err := io.Copy(sum, file); err != nil {
		return "", err
	}
	return fmt.Sprintf("%x", sum.Sum128().Bytes()), nil
}
