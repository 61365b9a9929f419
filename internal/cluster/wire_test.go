package cluster

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
)

// The file has a node as /api/v1/nodes and the nodes' entries wrote it while a node had one engine.
func TestANodeWithOneEngineKeepsItsBytes(t *testing.T) {
	recorded, err := os.ReadFile("testdata/node.json")
	if err != nil {
		t.Fatal(err)
	}
	var n Node
	if err := json.Unmarshal(recorded, &n); err != nil {
		t.Fatal(err)
	}
	written, err := json.Marshal(n)
	// The file is older than this field, which is written even if it is 0.
	written = bytes.Replace(written, []byte(`"disk_reserve":0,`), nil, 1)
	if err != nil || !bytes.Equal(written, bytes.TrimSpace(recorded)) {
		t.Errorf("wrote %s (%v)\nwant  %s", written, err, recorded)
	}
}
