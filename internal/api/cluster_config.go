package api

// ClusterConfig is the response of GET and PATCH /api/v1/cluster/config.
type ClusterConfig struct {
	Settings  []SettingInfo     `json:"settings"` // all that the cluster can keep
	Values    []SettingValue    `json:"values"`   // those that it keeps, with secrets masked
	Conflicts []SettingConflict `json:"conflicts"`
	Missing   []string          `json:"missing"` // the names of the nodes that did not respond
}

// SettingInfo describes a setting that the cluster can keep.
type SettingInfo struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Default     string `json:"default"`
	Entries     bool   `json:"entries,omitempty"`  // it is a map, whose entries are set one by one as NAME.ENTRY
	PerNode     bool   `json:"per_node,omitempty"` // it is set for one node
	Secret      bool   `json:"secret,omitempty"`
}

// SettingValue is a value that the cluster keeps.
type SettingValue struct {
	Name  string `json:"name"`
	Node  string `json:"node,omitempty"` // a node's name; "" means all nodes
	Value string `json:"value"`
}

// SettingConflict says that a node does not use the cluster's value, or that the nodes' files disagree.
type SettingConflict struct {
	Name   string `json:"name"`
	What   string `json:"what"`
	Remedy string `json:"remedy"`
}

// SettingChange is the body of PATCH /api/v1/cluster/config. It has either Value or Unset.
type SettingChange struct {
	Name  string  `json:"name"`
	Node  string  `json:"node,omitempty"`
	Value *string `json:"value,omitempty"`
	Unset bool    `json:"unset,omitempty"`
}
