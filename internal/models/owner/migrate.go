package owner

import "encoding/json"

// storedReplica is an entry of replicasFile. Up to 0.10.0, a model that a user had pulled or created on the node had one too.
type storedReplica struct {
	Replica
	Asked bool `json:"asked,omitempty"`
	Made  bool `json:"made,omitempty"`
}

// decodeReplicas returns the managed replicas in the content of replicasFile.
func decodeReplicas(data []byte) (managed []Replica, err error) {
	var stored []storedReplica
	if err := json.Unmarshal(data, &stored); err != nil {
		return nil, err
	}

	for _, entry := range stored {
		if !entry.Asked && !entry.Made {
			managed = append(managed, entry.Replica)
		}
	}
	return managed, nil
}
