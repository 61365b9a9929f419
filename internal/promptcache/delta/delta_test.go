package delta

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
)

func noise(seed byte, size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func indexOf(t testing.TB, older []byte) Index {
	index, err := NewIndex(t.Context(), bytes.NewReader(older), int64(len(older)))
	if err != nil {
		t.Fatal(err)
	}
	return index
}

func TestOnlyChangedBlocksTravel(t *testing.T) {
	a, b, more := noise(1, 2<<20), noise(2, 2<<20), noise(3, 10<<10)
	older := slices.Concat(a, b)
	for name, c := range map[string]struct {
		older, file []byte
		most        int
	}{
		"nothing before": {nil, older, len(older) + 1000},
		"the same":       {older, older, 1000},
		"layers grow":    {older, slices.Concat([]byte("head"), a, more, b, more), 400 << 10},
		"one byte":       {older, []byte("x"), 5},
		"only zeros":     {make([]byte, 1<<20), make([]byte, 2<<20), maxBlock},
	} {
		var steps, got bytes.Buffer
		index := indexOf(t, c.older)
		if err := Send(&steps, bytes.NewReader(c.file), index.Sums); err != nil || steps.Len() > c.most {
			t.Errorf("%s: %d bytes travel, want at most %d: %v", name, steps.Len(), c.most, err)
		}
		if err := index.Receive(&got, &steps, int64(len(c.file))); err != nil || !bytes.Equal(got.Bytes(), c.file) {
			t.Errorf("%s: another file arrives: %v", name, err)
		}
	}
}

func FuzzStepsNeverWriteMoreThanTheSize(f *testing.F) {
	index := indexOf(f, noise(1, 100<<10))
	for _, steps := range []string{"", "\x00\x00\x00\x00", "\x00\x00\x00\x02ab", "\x7f\xff\xff\xff", "\x80\x00\x00\x00", "\xff\xff\xff\xff"} {
		f.Add([]byte(steps))
	}
	f.Fuzz(func(t *testing.T, steps []byte) {
		const size = 100
		var got bytes.Buffer
		if err := index.Receive(&got, bytes.NewReader(steps), size); got.Len() > size || (err == nil) != (got.Len() == size) {
			t.Errorf("%d bytes, %v", got.Len(), err)
		}
	})
}
