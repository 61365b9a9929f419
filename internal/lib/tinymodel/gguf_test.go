package tinymodel

import (
	"crypto/sha256"
	"fmt"
	"testing"
)

// The last tensor of this model ends between two multiples of the alignment.
func TestAModelKeepsItsDigest(t *testing.T) {
	m, err := newModel(Spec{Name: "sentence", Type: "f16"})
	if err != nil {
		t.Fatal(err)
	}

	const want = "92ff81af899a8d5ca7dee12f72cf566188ec95ece948541cd520acbb728af50b"
	digest := sha256.New()
	err = m.file().Write(digest)
	if got := fmt.Sprintf("%x", digest.Sum(nil)); got != want || err != nil {
		t.Errorf("got the digest %s and %v, want %s", got, err, want)
	}
}
