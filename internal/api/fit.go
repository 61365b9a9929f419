package api

// Fit is the response of GET /api/v1/models/{model}/fit. It says which nodes could hold a model.
type Fit struct {
	Model string `json:"model"` // canonical, with the tag
	Size  int64  `json:"size"`  // bytes of its files
	// Generates says that the model generates text. Only such a model gets an estimate of its speed.
	Generates bool `json:"generates,omitempty"`
	// Memory is the bytes that the loaded model needs at least. A long context needs more.
	Memory int64     `json:"memory"`
	Nodes  []NodeFit `json:"nodes"`
	// Split says that no node can hold the model, and that several would run it together.
	Split bool `json:"split"`
}

// NodeFit says whether a node could hold a model, and where it would compute.
type NodeFit struct {
	Node  string `json:"node"` // name
	Holds bool   `json:"holds"`
	Why   string `json:"why"` // why it cannot hold the model; "" if it can
	// OnGPU is the percentage of the model that fits into the node's VRAM; null if that is unknown.
	OnGPU *int `json:"on_card"`
	// Speed is missing until a model has been measured on the node.
	Speed *SpeedRange `json:"speed,omitempty"`
}

// SpeedRange is an estimate of how many tokens a second a model would generate.
type SpeedRange struct {
	Low  float64 `json:"low"`
	High float64 `json:"high"`
	From string  `json:"from"` // the measured model on which it is based
}
