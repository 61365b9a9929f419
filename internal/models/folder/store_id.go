package folder

import (
	"path/filepath"

	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
)

// StoreID returns the file system's number for a model store's folder of blobs, or 0 if it cannot be read. The number outlives a reboot,
// and changes if another folder takes the store's place.
func StoreID(dir string) uint64 {
	file, err := sharedfile.Open(filepath.Join(dir, "blobs"))
	if err != nil {
		return 0
	}
	defer file.Close()
	return fileNumber(file)
}
