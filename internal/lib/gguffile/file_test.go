package gguffile

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

var generous = Limits{Bytes: 1 << 10, Keys: 8, Tensors: 2, Dimensions: 2, Strings: 2, NameBytes: 1 << 10, ValueBytes: 1 << 10}

// example returns a file whose tensors have 3 and 5 bytes.
func example() *File {
	f := New()
	f.Set("name", ValueOf("tiny"))
	f.Set("tokens", ValueOf([]string{"", "a long token, which is longer than the other values"}))
	f.Set("heads", ValueOf([]int32{2, 0}))
	f.Set("a key with a long name", ValueOf(true))
	for _, data := range []string{"abc", "defgh"} {
		write := func(w io.Writer) error {
			_, err := io.WriteString(w, data)
			return err
		}
		f.Tensors = append(f.Tensors, &Tensor{Name: data, Shape: []uint64{uint64(len(data)), 1}, Size: int64(len(data)), Write: write})
	}
	return f
}

func written(t *testing.T, f *File) []byte {
	t.Helper()
	var out bytes.Buffer
	_, size := f.Header()
	if err := f.Write(&out); err != nil || int64(out.Len()) != size {
		t.Fatalf("got %d bytes and %v, want %d", out.Len(), err, size)
	}
	return out.Bytes()
}

func TestAFileThatIsReadAndWrittenAgainGainsOnlyItsLastPadding(t *testing.T) {
	f := example()
	want := written(t, f)
	f.Unpadded = true
	data := written(t, f)
	if !bytes.HasSuffix(data, []byte("defgh")) {
		t.Errorf("got %q, want it to end with the last tensor", data)
	}

	read, err := Read(bytes.NewReader(data), int64(len(data)), generous)
	if err != nil {
		t.Fatal(err)
	}
	if got := written(t, read); !bytes.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := read.Get("tokens").Texts(); len(got) != 2 || got[0] != "" {
		t.Errorf("got the tokens %q, want an empty and a long one", got)
	}
}

func TestLongNamesAndValuesAreSkipped(t *testing.T) {
	limits := generous
	limits.NameBytes, limits.ValueBytes = len("tokens"), len(ValueOf([]int32{2, 0}))
	r := NewReader(bytes.NewReader(written(t, example())), limits)

	got := map[string]Value{}
	for key, value := range r.Values {
		got[key] = slices.Clone(value)
	}
	want := map[string]Value{"name": ValueOf("tiny"), "tokens": nil, "heads": ValueOf([]int32{2, 0}), "": ValueOf(true)}
	if !maps.EqualFunc(got, want, slices.Equal) || r.Err() != nil {
		t.Errorf("got the error %v, and these differences from the wanted values:\n%s", r.Err(), cmp.Diff(want, got))
	}
}

func TestEachLimitRefusesAHeader(t *testing.T) {
	data := written(t, example())
	for name, lower := range map[string]func(*Limits){
		"bytes":      func(l *Limits) { l.Bytes = 100 },
		"keys":       func(l *Limits) { l.Keys = 3 },
		"tensors":    func(l *Limits) { l.Tensors = 1 },
		"dimensions": func(l *Limits) { l.Dimensions = 1 },
		"strings":    func(l *Limits) { l.Strings = 1 },
	} {
		limits := generous
		lower(&limits)
		if _, err := Read(bytes.NewReader(data), int64(len(data)), limits); !errors.Is(err, bounded.ErrLimit) {
			t.Errorf("%s: got %v, want an error about the limit", name, err)
		}
	}
}

func TestAFileThatEndsBeforeItsLastTensorIsRefused(t *testing.T) {
	data := written(t, example())
	for size := range bytes.LastIndex(data, []byte("defgh")) + 1 {
		if _, err := Read(bytes.NewReader(data), int64(size), generous); err == nil {
			t.Errorf("got no error for the first %d bytes, want one", size)
		}
	}
}
