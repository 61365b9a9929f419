package view

import (
	"os"
	"reflect"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestWhatAnEarlierReleaseSavedAsPulledOrCreatedIsAnOriginal(t *testing.T) {
	const stored = `{"node":{"id":"b","models":[{"placed":true},{"placed":true,"asked":true},{"placed":true,"made":true}]}}`
	b := newWorld().builder(t.TempDir())
	if err := os.WriteFile(b.file("b"), []byte(stored), 0o600); err != nil {
		t.Fatal(err)
	}

	want := []cluster.Model{{Placed: true}, {}, {}}
	if got := b.read("b").Node.Models; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
