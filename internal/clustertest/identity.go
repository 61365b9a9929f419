package clustertest

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/ollamamax/ollamamax/internal/member"
)

// SeededIdentity derives a node's key, and so its id, from a seed and its index. Seeding crypto/rand is not enough for that,
// because the nodes that already run read from it in an order that varies.
func (c *Cluster) SeededIdentity(seed uint64) Option {
	return func(s *Setup) {
		secret := sha256.Sum256(fmt.Append(nil, seed, s.Index))
		if err := writeIdentity(s.Config.Node.DataDir, secret[:]); err != nil {
			c.t.Fatalf("write the identity of %s: %v", s.Config.Node.Name, err)
		}
	}
}

func writeIdentity(dataDir string, secret []byte) error {
	key, _, err := crypto.GenerateEd25519Key(bytes.NewReader(secret))
	if err != nil {
		return err
	}
	data, err := crypto.MarshalPrivateKey(key)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(dataDir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dataDir, member.IdentityFile), data, 0o600)
}
