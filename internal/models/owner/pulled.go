package owner

import (
	"log/slog"
	"path/filepath"
	"sync"

	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
)

const pulledFile = "pulled.json"

// Pulled records the version that the last pull of each name has put on this node. Such a version is nobody's work, even if it has no
// Replica entry, as on a manual node, without a quorum, or beside another variant. It is safe for concurrent use.
type Pulled struct {
	log  *slog.Logger
	file string

	mu      sync.Mutex
	digests map[string]string // by canonical name
}

// OpenPulled loads the versions that are saved in a folder. If they are lost, a pull only keeps one version too many.
func OpenPulled(log *slog.Logger, dir string) *Pulled {
	p := &Pulled{log: log, file: filepath.Join(dir, pulledFile)}
	if atomicfile.ReadJSON(p.file, &p.digests) != nil || p.digests == nil {
		p.digests = map[string]string{}
	}
	return p
}

// Has reports whether the last pull of a name has brought this version.
func (p *Pulled) Has(key, digest string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.digests[key] == digest
}

// Set records the version of a name, or forgets the name if digest is "".
func (p *Pulled) Set(key, digest string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.digests[key] == digest {
		return
	}

	p.digests[key] = digest
	if digest == "" {
		delete(p.digests, key)
	}
	if err := atomicfile.WriteJSON(p.file, p.digests); err != nil {
		p.log.Warn("cannot save which version of a model was pulled", "model", key, "err", err)
	}
}
