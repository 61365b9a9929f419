package folder

import (
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// WrittenAt reports whether a name's file has exactly the time that an engine lists for it. Then this folder is that engine's.
func (f *Folder) WrittenAt(name manifest.Name, listed time.Time) bool {
	has := func(info fs.FileInfo, err error) bool { return err == nil && info.ModTime().Equal(listed) }
	link := linkPath(f.dir, name)
	file := filepath.Join(f.dir, "manifests", name.Host, name.Namespace, name.Model, name.Tag)
	return has(os.Stat(link)) || has(os.Lstat(link)) || has(os.Stat(file))
}

// HasName reports whether the folder at dir has a file or a link for a name, whatever its content.
func HasName(dir string, name manifest.Name) bool {
	_, noLink := os.Lstat(linkPath(dir, name))
	_, noFile := os.Lstat(filepath.Join(dir, "manifests", name.Host, name.Namespace, name.Model, name.Tag))
	return noLink == nil || noFile == nil
}
